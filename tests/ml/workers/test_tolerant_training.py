"""A solver of a tolerant task finds out by itself, before a verifier does, that ordinary kernels are too coarse."""

from __future__ import annotations

import io
from types import SimpleNamespace

import numpy as np
import pytest
import torch

import solvent.ml.workers.tolerant.training
from solvent.ml.tolerant.runner import TorchRunner
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.ml.workers.tolerant.training import SelfCheckingRunner, TooCoarse
from solvent.runtime.codec import replace
from solvent.runtime.vm.tolerance import PARTS, Judgement
from tests.ml.tolerant.captured_tasks import Task, meter_of, perceptron
from tests.scenarios.tiny import tolerant_task


class Skewed(TorchRunner):
    """Ordinary kernels that are bad at one small sum, from the second segment on."""

    skewed = ""

    def state(self, room: Tensors | None = None) -> Tensors:
        found = super().state(room)
        if self.skewed:
            found[self.skewed] = found[self.skewed] * np.float32(3)
        return found


def cautious(ordinary: TorchRunner, task: Task, tau_max: int) -> SelfCheckingRunner:
    """Who trains three segments of three steps."""
    spec = replace(tolerant_task("fp32", tau_max).spec, steps=9, checkpoint_interval=3)
    runner = SelfCheckingRunner(ordinary, meter_of(task, "fp32"), spec, EventLog("solver", stream=io.StringIO()))
    runner.load(task.start)
    return runner


def test_one_small_tensor_that_is_too_far_off_ends_training_with_ordinary_kernels(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(solvent.ml.workers.tolerant.training.secrets, "randbelow", lambda bound: 0)
    torch.manual_seed(3)
    task = perceptron()
    ordinary = Skewed(task.checked, task.job, task.inputs, "fp32")
    runner = cautious(ordinary, task, PARTS // 5)
    for step in range(5):
        runner.advance(step)
    assert [name for name, _ in runner.log.recent] == ["compared_with_exact"]
    ordinary.skewed = min(task.start, key=lambda name: task.start[name].size)
    with pytest.raises(TooCoarse) as caught:
        runner.advance(5)
    assert caught.value.step == 3, "the first segment was good"


def test_after_a_segment_that_came_close_to_the_tolerance_the_next_one_is_checked_too(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(solvent.ml.workers.tolerant.training.secrets, "randbelow", lambda bound: 1)
    distances = iter((PARTS // 3, PARTS // 5))

    def judge(*_: object) -> Judgement:
        return Judgement(True, True, 0, next(distances), PARTS, 0)

    monkeypatch.setattr(solvent.ml.workers.tolerant.training, "judge_figures", judge)
    torch.manual_seed(3)
    task = perceptron()
    runner = cautious(TorchRunner(task.checked, task.job, task.inputs, "fp32"), task, PARTS)
    for step in range(6):
        runner.advance(step)
    assert [fields["step"] for _, fields in runner.log.recent] == [3, 6]
    assert runner._start is None, "the second was far enough from it"


@pytest.mark.parametrize(("steps", "is_enough"), [(10, True), (30, False)])
def test_the_longer_a_segment_the_less_of_the_tolerance_it_may_use_up(
    steps: int, is_enough: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        solvent.ml.workers.tolerant.training, "judge_figures", lambda *_: Judgement(True, True, 0, PARTS // 4, PARTS, 0)
    )
    torch.manual_seed(3)
    task = perceptron()
    runner = cautious(TorchRunner(task.checked, task.job, task.inputs, "fp32"), task, PARTS)
    monkeypatch.setattr(runner.meter, "measure", lambda *_: SimpleNamespace(figures=()))
    if is_enough:
        runner._judge(task.start, 0, steps)
        return
    with pytest.raises(TooCoarse):
        runner._judge(task.start, 0, steps)
