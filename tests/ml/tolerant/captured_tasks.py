"""Captured models that run with PyTorch's kernels or the exact ones, and their meters."""

from __future__ import annotations

from typing import Any

import numpy as np
import torch
from torch import nn

from solvent.ml.capture.initial import Normal
from solvent.ml.capture.trace.standard_step import capture_task
from solvent.ml.tolerant.measuring import Meter
from solvent.ml.tolerant.runner import TorchRunner
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.replay import Inputs, StepRunner
from solvent.runtime.vm.check import CheckedProgram
from tests.ml.capture.image_models import CLASSES, images
from tests.ml.capture.training import job_of, start_state


class Task:
    """A captured model with what its steps read, run by either kind of kernels."""

    def __init__(
        self, model: nn.Module, loss: Any, data: Dataset, optimizer: torch.optim.Optimizer, **how: Any
    ) -> None:
        initial = {name: Normal(0.0, 1.0) for name, _ in model.named_parameters()}
        task = capture_task(model, loss, optimizer, data.layout, batch_size=8, steps=6, initial=initial, **how)
        self.checked: CheckedProgram = task.check()[0]
        self.job = job_of(self.checked, task, data, 8)
        self.inputs = Inputs(data.fields, task.scalars)
        self.start = start_state(task, model)

    def train(self, runner: StepRunner | TorchRunner) -> np.ndarray:
        """All numbers of the state after the steps, in a row."""
        runner.load(self.start)
        for step in range(6):
            metrics = runner.advance(step)
            assert np.isfinite(metrics["loss"])
        return np.concatenate([array.reshape(-1) for _, array in sorted(runner.state().items())])

    def distance(self, precision: str) -> float:
        """How far PyTorch ends from the exact kernels, relative to how far these went."""
        exact = self.train(StepRunner(self.checked, self.job, self.inputs))
        found = self.train(TorchRunner(self.checked, self.job, self.inputs, precision))
        moved = exact - np.concatenate([array.reshape(-1) for _, array in sorted(self.start.items())])
        return float(np.linalg.norm(found - exact) / np.linalg.norm(moved))


def perceptron() -> Task:
    layers = nn.Flatten(), nn.Linear(192, 24), nn.ReLU(), nn.Dropout(0.3), nn.Linear(24, CLASSES)
    model = nn.Sequential(*layers)
    return Task(model, nn.CrossEntropyLoss(), images(), torch.optim.SGD(model.parameters(), 0.05, 0.9))


def meter_of(task: Task, precision: str) -> Meter:
    return Meter(StepRunner(task.checked, task.job, task.inputs), precision, replays=2)
