"""A dataset in which few rows are random."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
from torch.utils.data import Dataset

X = torch.sin(torch.arange(192.0)).reshape(64, 3)
Y = X.argmax(1)
RARE = 5


class RareNoise(Dataset[Any]):
    def __init__(self, draw: Callable[[], float]) -> None:
        self.draw = draw

    def __len__(self) -> int:
        return len(X)

    def __getitem__(self, row: int) -> Any:
        return X[row] + (self.draw() if row == RARE else 0), Y[row]
