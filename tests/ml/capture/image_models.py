"""A residual block, and images for small models."""

from __future__ import annotations

import numpy as np
from torch import Tensor, nn
from torch.nn import functional

from solvent.ml.training.datasets.data import Dataset

SIZE, CLASSES = 8, 4


def images(samples: int = 40, channels: int = 3) -> Dataset:
    generator = np.random.default_rng(5)
    image = generator.standard_normal((samples, channels, SIZE, SIZE), np.float32)
    return Dataset({"image": image, "label": (np.abs(image).sum(axis=(1, 2, 3)) % CLASSES).astype(np.int32)})


class Residual(nn.Module):
    """The basic block of a ResNet (He et al. 2016)."""

    def __init__(self, inner: int, outer: int, stride: int) -> None:
        super().__init__()
        self.first = nn.Conv2d(inner, outer, 3, stride, 1, bias=False)
        self.norm = nn.BatchNorm2d(outer)
        self.second = nn.Conv2d(outer, outer, 3, 1, 1, bias=False)
        self.norm_again = nn.BatchNorm2d(outer)
        self.shortcut = nn.Sequential(nn.Conv2d(inner, outer, 1, stride, bias=False), nn.BatchNorm2d(outer))

    def forward(self, x: Tensor) -> Tensor:
        y = functional.relu(self.norm(self.first(x)))
        return functional.relu(self.norm_again(self.second(y)) + self.shortcut(x))
