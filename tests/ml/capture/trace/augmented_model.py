"""Compiling a model that augments its inputs with a given function."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import torch
from torch import Tensor, nn

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.training.bundle import Bundle

X = torch.sin(torch.arange(64.0)).reshape(16, 4)
Augment = Callable[[Tensor], Tensor]


class Net(nn.Module):
    def __init__(self, augment: Augment) -> None:
        super().__init__()
        self.layer = nn.Linear(4, 4)
        self.augment = augment

    def forward(self, x: Tensor) -> Tensor:
        return self.augment(self.layer(x))


def compile_with(augment: Augment, folder: Path, compare: bool = False) -> Bundle:
    model = Net(augment)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    return compile_task(from_objects(model, nn.MSELoss(), optimizer, (X, X), steps=5, compare=compare), folder)
