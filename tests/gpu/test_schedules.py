"""A GPU chooses a large step's schedule by its own memory, and gives the CPU's bits with each."""

from __future__ import annotations

from random import Random

import numpy as np
import pytest

from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.exact.attention_example import AttentionExample
from solvent.ml.exact.cuda.machine import CudaBackend, required_bytes
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.selftest import ordinary_floats
from solvent.ml.exact.views import Shape
from solvent.ml.training.hashing import compute_state_root
from solvent.runtime.vm import schedule
from solvent.runtime.vm.check import check_program
from tests.gpu.stand_in import StandIn
from tests.ml.exact.gpu_steps import assert_same_step, draw_elementwise_program, get_schedule, list_blocks
from tests.ml.exact.kernel_cases import job_of
from tests.ml.exact.long_rows import STEPS, capture


def test_a_transformer_with_all_heads_in_a_launch_has_the_state_roots_of_the_cpu(
    gpu: StandIn, backend: CudaBackend
) -> None:
    case = capture("causal", 259, 1, 1)
    runners = case.runner(False), case.runner(case.schedule(), backend)
    assert list_blocks(get_schedule(runners[1].executor.at(0)))[0] == 2 * 259
    for runner in runners:
        runner.load(case.start)
    for step in range(STEPS):
        wanted, found = (runner.advance(step)["loss"] for runner in runners)
        assert np.isfinite(wanted)
        assert found.tobytes() == wanted.tobytes()
        assert compute_state_root(runners[1].state()) == compute_state_root(runners[0].state())
    assert (gpu.launches, gpu.graph_launches) == (0, STEPS)


@pytest.mark.thorough
@pytest.mark.parametrize("mask", [(), (2, 1, 259, 259)], ids=["causal", "masked"])
def test_infinities_nan_and_signed_zeros_give_the_same_bits_in_wide_loops(backend: CudaBackend, mask: Shape) -> None:
    example = AttentionExample(samples=2, heads=2, keys=259, value_columns=4, mask=mask, is_causal=not mask)
    checked = check_program(example.build())
    state = {name: ordinary_floats(kind.elements, at).reshape(kind.shape) for name, at, kind in checked.start_state}
    state["keys"][0, 0, 200], state["queries"][0, 0, 7] = np.inf, np.nan
    state["values"][0, 1, 258], state["d_output"][0, 1, 3] = -np.inf, np.inf
    state["values"][1, 0], state["d_output"][1, 0] = -0.0, -1e-45
    step = (state, job_of(checked), 0, {}, ())
    wanted = Executor(checked, recompute=False).run_step(*step, keep_values=True).metrics
    executor = Executor(checked, backend=backend, recompute=schedule.compute_schedule(checked, 1))
    found = executor.run_step(*step).metrics
    assert list_blocks(get_schedule(executor)) == [4 * 259]
    assert all(0 < np.isnan(result).mean() <= 0.5 for result in wanted.values())
    assert [name for name in wanted if found[name].tobytes() != wanted[name].tobytes()] == []


def test_a_trace_on_a_gpu_shows_the_scores_that_a_whole_step_skips(backend: CudaBackend) -> None:
    case = capture("causal", 259, 1, 1)
    stored = ExecutorTracer(case.runner(False), case.job, case.start)
    tracer = ExecutorTracer(case.runner(case.schedule(), backend), case.job, case.start)
    scores = next(node.inputs[0] for node in case.checked.program.nodes if node.op == "softmax")
    assert tracer.value_tree(1, scores).root == stored.value_tree(1, scores).root
    masked = 259 * 259 + 258  # the last key of the second head's first query
    assert tracer.registers(1, scores, masked) == stored.registers(1, scores, masked)


def test_a_gpu_without_spare_memory_follows_the_schedule_that_it_is_given(gpu: StandIn, backend: CudaBackend) -> None:
    case = capture("causal", 259, 1, 1)
    executor = case.runner(case.schedule(), backend).executor.at(0)
    gpu.set_memory(required_bytes(executor.compute_placement()))
    assert get_schedule(executor) is executor.schedule


@pytest.mark.thorough(except_cases=["0"])
@pytest.mark.parametrize("seed", range(4))
def test_joined_maps_have_the_bits_of_their_nodes_and_no_data_race(backend: CudaBackend, seed: int) -> None:
    random = Random(seed)
    for _ in range(5):
        assert_same_step(draw_elementwise_program(random), backend)
