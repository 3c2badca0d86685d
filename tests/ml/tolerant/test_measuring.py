"""What a verifier measures of segments that were trained with PyTorch, and what the chain makes of it."""

from __future__ import annotations

import numpy as np
import pytest
import torch

from solvent.ml.tolerant.measuring import Measurement
from solvent.ml.tolerant.runner import TorchRunner
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.replay import StepRunner, replay
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import check_job
from solvent.runtime.vm.tolerance import PARTS, PRECISIONS, judge_figures
from tests.ml.tolerant.captured_tasks import Task, meter_of, perceptron


def is_accepted(task: Task, found: Measurement) -> bool:
    return judge_figures(found.figures, len(task.checked.state), 2, PARTS // 100).passed


@pytest.mark.parametrize("precision", PRECISIONS)
def test_a_segment_trained_in_pytorch_passes_and_one_with_a_step_less_does_not(precision: str) -> None:
    torch.manual_seed(3)
    task = perceptron()
    meter, solver = meter_of(task, precision), TorchRunner(task.checked, task.job, task.inputs, precision)
    honest = replay(solver, task.job, task.start)
    lazy = replay(solver, replace(task.job, steps=5), task.start)
    assert is_accepted(task, meter.measure(task.job, task.start, honest, (1, 2)))
    assert not is_accepted(task, meter.measure(task.job, task.start, lazy, (1, 2)))


def test_every_verifier_measures_the_same_bytes_and_names_what_it_compared() -> None:
    torch.manual_seed(3)
    task = perceptron()
    claimed = {name: array + np.float32(0.001) for name, array in task.start.items()}
    first, second = (meter_of(task, "tf32").measure(task.job, task.start, claimed, (7, 8), {2, 4}) for _ in range(2))
    assert first == second
    other = meter_of(task, "tf32").measure(task.job, task.start, claimed, (7, 9), {2, 4})
    assert other.tensors[:4] == first.tensors[:4]
    assert other.tensors[4] != first.tensors[4]
    halfway = replay(StepRunner(task.checked, task.job, task.inputs), replace(task.job, steps=4), task.start)
    assert first.inner[1] == compute_state_root(halfway)


def test_the_comparison_is_a_job_that_a_dispute_can_be_about() -> None:
    torch.manual_seed(3)
    task = perceptron()
    meter = meter_of(task, "fp32")
    check_job(meter.comparison, replace(task.job, program=meter.comparison.root, steps=1))
    check_job(meter.perturbed, replace(task.job, program=meter.perturbed.root, noise=5))
