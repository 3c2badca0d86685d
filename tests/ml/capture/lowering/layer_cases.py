"""Small models around one layer or operation, and samples for them."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.training.datasets.data import Dataset

BOUND, STEPS = 2e-6, 3
WIDTH, CLASSES, LETTERS, LENGTH, SIZE = 12, 4, 11, 6, 9
Build = Callable[[], nn.Module]
Loss = Callable[[Tensor, Tensor], Tensor]


def generator() -> np.random.Generator:
    return np.random.default_rng(5)


def vectors() -> Dataset:
    x = generator().standard_normal((24, WIDTH), np.float32)
    return Dataset({"x": x, "label": (np.arange(24) % CLASSES).astype(np.int32)})


def images() -> Dataset:
    image = generator().standard_normal((24, 3, SIZE, SIZE), np.float32)
    return Dataset({"image": image, "label": (np.arange(24) % CLASSES).astype(np.int32)})


def sentences() -> Dataset:
    tokens = generator().integers(0, LETTERS, (24, LENGTH), dtype=np.int32)
    return Dataset({"tokens": tokens, "next": ((tokens * 3 + 1) % LETTERS).astype(np.int32)})


class Apply(nn.Module):
    """A function as a layer."""

    def __init__(self, function: Callable[..., Tensor]) -> None:
        super().__init__()
        self.function = function

    def forward(self, x: Tensor) -> Tensor:
        return self.function(x)


def between(middle: nn.Module) -> nn.Module:
    """A layer between two linear ones."""
    return nn.Sequential(nn.Linear(WIDTH, WIDTH), middle, nn.Linear(WIDTH, CLASSES))


def on_images(*layers: nn.Module) -> nn.Module:
    """Layers on images, then a linear one."""
    body = nn.Sequential(*layers, nn.Flatten()).eval()
    with torch.no_grad():
        features = body(torch.zeros(2, 3, SIZE, SIZE)).shape[1]
    return nn.Sequential(*body, nn.Linear(features, CLASSES)).train()


class OnTokens(nn.Module):
    """An embedding, a layer on [batch, length, width], and an output for every place."""

    def __init__(self, middle: nn.Module) -> None:
        super().__init__()
        self.token = nn.Embedding(LETTERS, WIDTH)
        self.middle = middle
        self.output = nn.Linear(WIDTH, LETTERS)

    def forward(self, tokens: Tensor) -> Tensor:
        return self.output(self.middle(self.token(tokens)))


def labelled_sentences() -> Dataset:
    tokens = generator().integers(0, LETTERS, (24, LENGTH), dtype=np.int32)
    return Dataset({"tokens": tokens, "label": (np.arange(24) % CLASSES).astype(np.int32)})
