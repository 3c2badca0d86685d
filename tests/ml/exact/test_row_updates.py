"""State tensors that are updated in place get the bits of the plain operators, whatever happens between the steps."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from itertools import product
from typing import Any

import numpy as np
import pytest

from solvent.ml.exact.backend import Array, Backend, Instruction
from solvent.ml.exact.executor import Executor, Overwrite, Step, share_memory
from solvent.ml.exact.kernels import CpuBackend
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.ml.exact.record import fill_record
from solvent.ml.exact.row_updates import KERNELS
from solvent.ml.exact.selftest import wild_floats
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.program import Input, Named, Node, Program
from solvent.runtime.vm.schedule import compute_schedule
from tests.ml.exact.fast_steps import list_fast_kernels, list_near_misses
from tests.ml.exact.kernel_cases import job_of
from tests.ml.exact.single_instructions import MUCH_WORK, each_cpu_backend

Shape = tuple[int, ...]
NEGATIVE_ZERO, ODD_NAN = 0x80000000, 0xFFC12345
OLD, INDEX, ROWS = range(3)
with_both_placements = pytest.mark.parametrize("is_scheduled", [False, True], ids=["compact", "scheduled"])


def build_update(old: Shape, index: Shape, rows: Shape, *nodes: Node) -> Program:
    """Return a program whose last node gives the next state, which a further node reads for the metric."""
    inputs = (
        Input("state", "old", "f32", old),
        Input("batch", "index", "i32", index),
        Input("batch", "rows", "f32", rows),
    )
    new = ROWS + len(nodes)
    return Program(1, inputs, (*nodes, Node("neg", (), (new,))), (Named("old", new),), (Named("out", new + 1),))


def build_table(height: int = 9, width: int = 3, places: int = 4) -> Program:
    nodes = Node("scatter_rows", (height,), (ROWS, INDEX)), Node("add", (), (OLD, 3))
    return build_update((height, width), (places,), (places, width), *nodes)


def build_cache(old: Shape, condition: Shape, rows: Shape) -> Program:
    return build_update(old, condition, rows, Node("select", (), (INDEX, ROWS, OLD)))


PROGRAMS = {
    "table": build_table(),
    "table of one column": build_table(40, 1, 7),
    "wide table": build_table(5, 37, 9),
    "cache": build_cache((2, 3, 7, 19), (2, 1, 7, 1), (2, 3, 1, 19)),
    "transposed cache": build_cache((2, 3, 5, 19), (2, 1, 1, 19), (2, 3, 5, 1)),
    "one number for all": build_cache((6, 5), (6, 1), (6, 1)),
}


def draw_state(checked: CheckedProgram, seed: int) -> dict[str, Array]:
    """Draw any bits, and often those that the plain operators change in every row."""
    kind = checked.values[OLD]
    old = wild_floats(kind.elements, seed)
    old.view(np.uint32)[1::5], old.view(np.uint32)[2::5] = NEGATIVE_ZERO, ODD_NAN
    return {"old": old.reshape(kind.shape)}


def draw_batch(checked: CheckedProgram, seed: int) -> dict[str, Array]:
    """Indices repeat, and some lie outside the table. Most conditions are false."""
    random = np.random.default_rng(seed)
    index = random.integers(-1, checked.values[OLD].shape[0] + 1, checked.values[INDEX].shape, np.int32)
    if checked.program.nodes[0].op == "select":
        index *= random.random(index.shape) < 0.3
    rows = random.standard_normal(checked.values[ROWS].shape, np.float32)
    special = random.random(rows.shape) < 0.2
    rows[special] = random.permutation(wild_floats(200, seed)[::8])[np.arange(special.sum()) % 25]
    return {"index": index, "rows": rows}


def open_executor(checked: CheckedProgram, is_scheduled: bool, backend: Backend | None = None) -> Executor:
    executor = Executor(checked, backend=backend, recompute=is_scheduled and compute_schedule(checked, 1, kept_bytes=0))
    assert (executor.schedule is not None) == is_scheduled
    return executor


def fill_with_much_work(ffi: Any, record: Any, instruction: Instruction, addresses: list[int]) -> None:
    fill_record(ffi, record, replace(instruction, work=MUCH_WORK), addresses)


def as_bytes(arrays: Mapping[str, Array]) -> dict[str, bytes]:
    return {name: array.tobytes() for name, array in arrays.items()}


def assert_next_step_is_plain(executor: Executor, seed: int) -> None:
    """Advance the resident state, and compare with NumPy's step, in which each value has a buffer of its own."""
    checked = executor.checked
    step = job_of(checked), 0, draw_batch(checked, seed), ()
    plain = Executor(checked, backend=NumpyBackend(), recompute=False)
    wanted = plain.run_step(executor.state(), *step, keep_values=True)
    assert as_bytes(executor.advance(*step)) == as_bytes(wanted.metrics)
    assert as_bytes(executor.state()) == as_bytes(wanted.state)


@with_both_placements
@pytest.mark.parametrize("name", PROGRAMS)
def test_steps_in_place_have_the_plain_bits_also_after_another_state_is_loaded(
    name: str, is_scheduled: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    checked = check_program(PROGRAMS[name])
    monkeypatch.setattr("solvent.ml.exact.kernels.fill_record", fill_with_much_work)
    for backend, _ in each_cpu_backend([2, 5]):
        executor = open_executor(checked, is_scheduled, backend)
        for start in range(2):
            executor.load(state := draw_state(checked, start))
            assert as_bytes(executor.state()) == as_bytes(state)
            for step in range(3):
                assert_next_step_is_plain(executor, 3 * start + step)


@with_both_placements
@pytest.mark.parametrize("name", PROGRAMS)
def test_only_the_first_step_passes_over_the_whole_tensor(name: str, is_scheduled: bool) -> None:
    checked = check_program(PROGRAMS[name])
    executor = open_executor(checked, is_scheduled, CpuBackend())
    executor.load(draw_state(checked, 0))
    batch = draw_batch(checked, 0)
    batch["index"][...] = 0
    executor.advance(job_of(checked), 0, batch, ())
    last = executor.view_state()["old"].reshape(-1).view(np.uint32)[-1:]
    last[0] = ODD_NAN  # behind the executor's back: any pass over it would make it canonical
    executor.advance(job_of(checked), 1, batch, ())
    assert last[0] == ODD_NAN


@pytest.mark.parametrize("name", ["table", "cache"])
def test_a_trace_shows_every_value_and_its_planted_bits_are_mended_by_the_next_step(name: str) -> None:
    checked = check_program(PROGRAMS[name])
    executor = open_executor(checked, True)
    state, batch, job = draw_state(checked, 0), draw_batch(checked, 0), job_of(checked)
    wanted = executor.run_step(state, job, 0, batch, (), keep_values=True).values
    executor.run_step(state, job, 0, batch, ())
    shown = {}
    executor.trace(Step(state, job, 0, batch, ()), lambda value, _, content: shown.update({value: content.tobytes()}))
    assert shown == {value: array.tobytes() for value, array in enumerate(wanted)}

    assert_next_step_is_plain(executor, 1)
    planted = Overwrite(checked.program.state[0].value, 0, state["old"].tobytes())
    executor.complete(Step(executor.state(), job, 0, batch, (), planted))
    assert as_bytes(executor.state()) == as_bytes(state)
    assert_next_step_is_plain(executor, 2)


@with_both_placements
def test_programs_of_a_plan_do_not_trust_what_another_kernel_wrote(is_scheduled: bool) -> None:
    shapes = (9, 3), (4,), (4, 3)
    zeroing = build_update(*shapes, Node("fill", (NEGATIVE_ZERO, 9, 3), ()))
    operands = Node("strided", (0, 9, 1, 0, 0), (INDEX,)), Node("fill", (NEGATIVE_ZERO, 3), ())
    selecting = build_update(*shapes, *operands, Node("select", (), (3, 4, OLD)))
    programs = [check_program(program) for program in (build_table(), zeroing, selecting)]
    assert "select_rows" in list_fast_kernels(programs[2])
    backend = CpuBackend()
    executors = [open_executor(checked, is_scheduled, backend) for checked in programs]
    share_memory(executors)
    executors[0].load(draw_state(programs[0], 0))
    for seed, index in enumerate(index for pair in product(range(3), repeat=2) for index in pair):
        assert_next_step_is_plain(executors[index], seed)


@pytest.mark.extended
@with_both_placements
@pytest.mark.parametrize("name", ["table", "cache"])
def test_programs_that_nearly_allow_an_update_in_place_keep_their_bits(name: str, is_scheduled: bool) -> None:
    program = {"table": build_table(4, 3, 4), "cache": build_cache((4, 3), (4, 1), (4, 1))}[name]
    is_in_place = set()
    for checked in list_near_misses(program):
        if checked.continues:
            executor = open_executor(checked, is_scheduled)
            executor.load(draw_state(checked, 0))
            for seed in range(3):
                assert_next_step_is_plain(executor, seed)
            is_in_place.add(not set(KERNELS).isdisjoint(list_fast_kernels(checked)))
    assert is_in_place == {False, True}
