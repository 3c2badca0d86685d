"""The programs of a plan take turns in one block of memory, with the bits that each has alone."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from solvent.ml.exact import backend
from solvent.ml.exact.backend import Backend
from solvent.ml.exact.executor import Executor, ExecutorError
from solvent.ml.exact.kernels import CpuBackend
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.ml.exact.spilling import SPILL_FOLDER
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.training.replay import StepRunner, replay_roots
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.program import Named
from solvent.runtime.vm.schedule import ALIGNMENT
from tests.ml.exact import frozen_layers
from tests.ml.exact.step_plans import language_plan, quantizing_plan, run_resident


@pytest.mark.parametrize(
    "kernels", [CpuBackend(1), pytest.param(NumpyBackend(), marks=pytest.mark.extended)], ids=["c", "numpy"]
)
@pytest.mark.parametrize("recompute", [False, True, (True, False, True)], ids=["compact", "scheduled", "mixed"])
@pytest.mark.parametrize("is_writeable", [False, True], ids=["lent", "copied"])
def test_constants_and_quantized_weights_are_restored_at_each_switch(
    kernels: Backend, recompute: bool, is_writeable: bool
) -> None:
    plan = quantizing_plan(is_writeable)
    runner = plan.runner(recompute, kernels)
    assert run_resident(runner, plan.start) == plan.compute_roots()
    other_weights = frozen_layers.draw_state(1, is_writeable)
    assert run_resident(runner, other_weights) == plan.compute_roots(other_weights)


@pytest.mark.parametrize("is_spilled", [False, True])
def test_one_block_of_the_largest_size_is_allocated_and_a_switch_copies_no_state(
    is_spilled: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    plan = quantizing_plan()
    runner, wanted = plan.runner(), plan.compute_roots()
    sizes, allocate = list[int](), backend.allocate
    monkeypatch.setattr(backend, "allocate", lambda size: sizes.append(size) or allocate(size))  # type: ignore[func-returns-value]
    token = SPILL_FOLDER.set(tmp_path if is_spilled else None)
    try:
        runner.load(plan.start)
    finally:
        SPILL_FOLDER.reset(token)
    places = set()
    for step in range(plan.job.steps):
        runner.advance(step)
        state = runner.executor.view_state()
        assert state["frozen"] is plan.start["frozen"]
        places.add(state["x"].ctypes.data)
    largest = runner.executor.compute_placement()
    assert (sizes, len(places)) == ([largest.size - largest.read_only + ALIGNMENT], 1)
    assert run_resident(runner, plan.start) == wanted


def test_a_job_follows_the_order_by_global_steps() -> None:
    plan = quantizing_plan()
    later = plan._replace(job=replace(plan.job, first_step=4, steps=3))
    end, roots = replay_roots(later.runner(), later.job, later.start, range(1, 4))
    assert (end, roots) == (later.compute_roots()[-1], later.compute_roots())
    assert roots != plan.compute_roots()[:3]


def test_a_paused_trace_starts_again_after_another_program_has_run() -> None:
    plan = quantizing_plan()
    runner = plan.runner(True)
    step, shown = runner.describe(plan.start, 0), list[bytes]()
    for _ in range(2):
        runner.executor.at(0).trace(step, lambda value, start, content: shown.append(content.tobytes()), (16,))
        runner.advance(1)
    values = Executor(plan.steps.first).run_step(plan.start, plan.job, 0, {}, (), keep_values=True).values
    assert values is not None
    assert shown == [values[16].tobytes()] * 2


def test_an_executor_of_one_program_cannot_run_a_plan() -> None:
    plan = quantizing_plan()
    with pytest.raises(ExecutorError, match="but the executor has"):
        StepRunner(plan.steps, plan.job, plan.inputs, executor=Executor(plan.steps.first))


def test_programs_that_freeze_other_tensors_cannot_share_a_state() -> None:
    program = frozen_layers.CHECKED.program
    other = check_program(replace(program, state=(Named("copy", frozen_layers.COPY), *program.state[1:])))
    executor = StepExecutor(StepPrograms((frozen_layers.CHECKED, other), b"\0\1"))
    with pytest.raises(ExecutorError, match="cannot share a state"):
        executor.load(frozen_layers.draw_state(0))


@pytest.mark.extended
@pytest.mark.thorough
def test_a_language_model_trains_on_rows_of_three_lengths() -> None:
    plan = language_plan()
    wanted = plan.compute_roots()
    assert run_resident(plan.runner(), plan.start) == wanted
    assert run_resident(plan.runner(plan.list_schedules()), plan.start) == wanted
    assert np.all(np.diff([program.gas for program in plan.steps.programs]) < 0)
