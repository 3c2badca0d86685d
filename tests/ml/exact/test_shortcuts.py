"""Shortcuts stay out of traces, and within the memory that a task reserves."""

from __future__ import annotations

from collections import defaultdict

import pytest

from solvent.ml.exact.attention import ONE
from solvent.ml.exact.executor import Executor, Step
from solvent.ml.exact.selftest import example_array
from solvent.ml.exact.shortcuts import append_fast_step
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.program import Input, Named, Node, Program
from solvent.runtime.vm.schedule import compute_schedule
from tests.ml.exact.kernel_cases import job_of

INPUTS = (Input("state", "half", "u8", (9, 2)), Input("state", "x", "f32", (256,)))
WIDEN = Node("widen_bf16", (), (0,))


def build_attention(heads: int, keys: int, *after: Node) -> CheckedProgram:
    nodes = (
        Node("batch_matmul", (1, heads, 256, keys, 1, 0, 0, 0, 1, 1, 0, 0, 0, 1, 1, 0), (1, 1)),
        Node("softmax", (ONE, 1), (2,)),
        Node("batch_matmul", (1, heads, 256, 1, keys, 0, 0, 256 * keys, keys, 1, 0, 0, 0, 1, 1, 0), (5, 1)),
    )
    return check_program(Program(1, INPUTS, (*nodes, *after), (), (Named("out", 6),)))


@pytest.mark.parametrize("is_loop", [False, True], ids=["unread widening", "attention"])
def test_the_trace_of_a_step_of_one_call_shows_every_value(is_loop: bool) -> None:
    widening = check_program(Program(1, INPUTS, (WIDEN,), (), (Named("out", 1),)))
    checked = build_attention(1, 16) if is_loop else widening
    state = {name: example_array(kind, value) for name, value, kind in checked.start_state}
    executor = Executor(checked, recompute=compute_schedule(checked, 1))
    assert (len(executor.schedule.calls), len(executor.compute_placement().shortcuts)) == (1, is_loop)
    shown = defaultdict(bytearray)
    step = (state, job_of(checked), 0, {}, ())
    executor.trace(Step(*step), lambda value, _, content: shown[value].extend(content.tobytes()))
    wanted = executor.run_step(*step, keep_values=True).values
    assert shown == {value: array.tobytes() for value, array in enumerate(wanted)}


@pytest.mark.parametrize(("heads", "has_fast_step"), [(1, True), (50, False)])
def test_a_long_plain_loop_is_not_kept_twice(heads: int, has_fast_step: bool) -> None:
    checked = build_attention(heads, 2, WIDEN)
    placement = Executor(checked, recompute=compute_schedule(checked, 1)).compute_placement()
    assert (append_fast_step(placement, 1)[1] != placement.step) == has_fast_step
