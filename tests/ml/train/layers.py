"""A layer with fixed first weights, and a short call that trains it."""

from __future__ import annotations

from typing import Any

import torch
from torch import nn, optim

from tests.support.backends import Backend

X = torch.sin(torch.arange(64.0) ** 2).reshape(16, 4)
Y = (X[:, 0] > 0).long()
LOSS = nn.CrossEntropyLoss()


def build(rate: float = 0.05, seed: int = 0) -> tuple[nn.Module, optim.Optimizer]:
    """Return the objects of a script with a ``seed``. It decides only the dropout and the order of the rows."""
    torch.manual_seed(seed)
    model = nn.Sequential(nn.Dropout(0.2), nn.Linear(4, 2))
    for parameter in model.parameters():
        parameter.data = torch.cos(torch.arange(parameter.numel())).view_as(parameter)
    return model, optim.Adam(model.parameters(), lr=rate)


def train(backend: Backend, model: nn.Module, optimizer: optim.Optimizer, data: Any = (X, Y), **keywords: Any) -> None:
    backend.train(model, LOSS, optimizer, data, **{"steps": 3, "batch_size": 4, "compare": False} | keywords)
