"""The programs of a plan take turns in one allocation of a GPU, with the CPU's bits."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from solvent.ml.exact.cuda.machine import CudaBackend, required_bytes
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.wide_loops import WideSchedule
from solvent.ml.training.replay import StepRunner
from solvent.ml.workers.resources.gpus import Gpus, measure_largest
from tests.gpu.stand_in import StandIn
from tests.ml.exact.gpu_steps import get_schedule
from tests.ml.exact.step_plans import language_plan, quantizing_plan, run_resident


def test_constants_and_quantized_weights_are_restored_in_the_memory_of_the_largest_program(
    gpu: StandIn, backend: CudaBackend
) -> None:
    plan = quantizing_plan()
    runner = plan.runner(False, backend)
    assert run_resident(runner, plan.start) == plan.compute_roots()
    assert gpu.peak() == measure_largest(runner.executor.executors)


@pytest.mark.thorough
def test_a_worker_reserves_faster_schedules_for_all_programs_and_the_cpu_takes_over(gpu: StandIn) -> None:
    plan, allocation = language_plan((16, 8, 4)), Gpus("cuda", Mock()).allocation(bytes(32))
    executor = allocation.build_executor(plan.steps, 1, True, is_init=False)
    allocation.reserve(lambda: [executor])
    runner = StepRunner(plan.steps, plan.job, plan.inputs, executor=executor)

    assert allocation.run(run_resident, runner, plan.start) == plan.compute_roots()

    wide = [Executor(one.checked, recompute=get_schedule(one)) for one in executor.executors]
    assert all(isinstance(one.schedule, WideSchedule) for one in wide)
    assert (allocation.failure, gpu.peak()) == ("", max(required_bytes(one.compute_placement()) for one in wide))
    gpu.lose_context()
    assert allocation.run(run_resident, runner, plan.start) == plan.compute_roots()
    assert allocation.device == "cpu"
