"""A recomputation schedule gives the bits of the whole program, in memory that is linear in the length of a row."""

from __future__ import annotations

import numpy as np
import pytest

from solvent.ml.exact.backend import Backend
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.executor import Executor, ExecutorError
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.ml.exact.shortcuts import append_fast_step
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.replay import replay
from solvent.runtime.vm.blocks import SOFTMAXES, find_blocked
from solvent.runtime.vm.schedule import BLOCK_ELEMENTS, find_schedule
from tests.ml.exact.fast_steps import list_fast_kernels
from tests.ml.exact.long_rows import KINDS, capture
from tests.ml.exact.recomputation import assert_same_bits

pytestmark = pytest.mark.extended


@pytest.mark.thorough(except_cases=["causal-256 rows"])
@pytest.mark.parametrize("block_elements", [1, 512 * 600, 600 * 1024], ids=["256 rows", "512 rows", "whole heads"])
@pytest.mark.parametrize("kind", KINDS)
def test_blocks_and_recomputation_change_no_bit(kind: str, block_elements: int) -> None:
    case = capture(kind)
    schedule = case.schedule(block_elements)
    assert_same_bits(case, schedule)
    ends = [compute_state_root(replay(case.runner(one), case.job, case.start)) for one in (schedule, False)]
    assert ends[0] == ends[1]


@pytest.mark.parametrize("kind", ["causal", "masked"])
def test_compiled_attention_is_fused_forward_and_backward(kind: str) -> None:
    assert not {"softmax", "softmax_backward"} & set(list_fast_kernels(capture(kind).checked))


def test_compiled_logits_are_computed_once() -> None:
    kernels = list_fast_kernels(capture("causal").checked)
    assert kernels.count("log_softmax") == kernels.count("nll")


def test_an_optimizer_writes_over_the_old_state_without_a_copy() -> None:
    case = capture("causal")
    placement = Executor(case.checked, recompute=case.schedule()).compute_placement()
    instructions, step = append_fast_step(placement)
    copied = [
        {one.inputs[0] for one in listed if one.op == "move_byte"} & placement.committed
        for listed in (placement.schedule, instructions[step.start :])
    ]
    assert len(copied[0]) > 10
    assert len(copied[1]) <= 1


def test_numpy_follows_a_schedule_too() -> None:
    case = capture("dropout", 259, 1, 1)
    assert_same_bits(case, case.schedule(), NumpyBackend())


def test_dropout_draws_the_same_numbers_in_blocks_that_begin_inside_a_counter() -> None:
    case = capture("dropout", 259, 1, 2)
    assert_same_bits(case, case.schedule())


def test_infinities_and_nan_give_the_same_bits_in_blocks() -> None:
    case = capture("causal")
    table = case.start["model.embedding.weight"].copy()
    table[5], table[7] = np.inf, -0.0
    assert_same_bits(case._replace(start=case.start | {"model.embedding.weight": table}), case.schedule())


@pytest.mark.parametrize("kind", KINDS)
def test_no_matrix_of_attention_or_of_the_output_layer_is_stored(kind: str) -> None:
    case = capture(kind)
    checked, blocked = case.checked, find_blocked(case.checked, 1)
    assert {node.inputs[0] for node in checked.program.nodes if node.op in SOFTMAXES} <= blocked
    assert max(case.schedule().sizes) <= 4 * 256 * 600


@pytest.mark.thorough(except_cases=["masked"])
@pytest.mark.parametrize("kind", ["masked", "dropout"])
def test_memory_is_linear_in_the_length_of_a_row(kind: str) -> None:
    short, long = (capture(kind, tokens).schedule(BLOCK_ELEMENTS >> 6).size for tokens in (600, 4800))
    assert long <= 8 * short


def test_the_activations_of_a_deep_model_are_recomputed_once() -> None:
    case = capture("causal", 64, 6)
    schedule, kept = case.schedule(), find_schedule(case.checked)
    assert kept is not None
    assert kept.gas < schedule.gas < 2 * kept.gas
    assert schedule.size < kept.size
    assert_same_bits(case, schedule)


@pytest.mark.thorough(except_cases=["False-default", "True-default"])
@pytest.mark.parametrize("backend", [open_backend(), NumpyBackend()], ids=["default", "numpy"])
@pytest.mark.parametrize("recompute", [False, True])
def test_read_only_frozen_weights_are_used_in_place(backend: Backend, recompute: bool) -> None:
    case, name = capture("causal", 260, 1, 1), "model.embedding.weight"
    runner, ends = case.runner(recompute, backend), []
    for factor, is_writeable in ((1, False), (2, False), (1, True), (2, True), (1, False)):
        table = case.start[name] * np.float32(factor)
        table.flags.writeable = is_writeable
        end = replay(runner, case.job, case.start | {name: table})
        assert (end[name] is table) != is_writeable
        ends.append(compute_state_root(end))
    assert ends[0] == ends[2] == ends[4] != ends[1] == ends[3]


def test_values_that_no_node_reads_together_cannot_be_traced() -> None:
    case = capture("causal", 260, 1, 1)
    runner = case.runner(True)
    wanted = len(case.checked.program.inputs), len(case.checked.values) - 1
    with pytest.raises(ExecutorError, match="operands of one node"):
        runner.executor.at(0).trace(runner.describe(case.start, 0), lambda *_: None, wanted)
