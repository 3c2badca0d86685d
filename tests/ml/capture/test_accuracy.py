"""Networks of every family do as well as PyTorch's on real digits and text, from the same weights and batches."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional

from solvent.ml.exact.executor import Executor
from solvent.ml.training.datasets.data import Dataset, load_mnist
from tests.ml.capture.image_models import Residual
from tests.ml.capture.training import job_of, load_example, train_both

SIDE, BATCH, TESTED = 14, 32, 384
gpt = load_example("gpt")
Split = tuple[Dataset, Dataset]
"""What is learned from, and what is held out."""


def digits() -> Split:
    """Handwritten digits of 14 x 14 pixels, the means of four."""
    return tuple(Dataset({"image": halved(part)[:, None], "label": part.fields["label"]}) for part in load_mnist())


def images() -> Split:
    """The same, to be drawn again."""
    return tuple(Dataset({"image": halved(part), "again": halved(part)}) for part in load_mnist())


def halved(part: Dataset) -> np.ndarray:
    pixels = part.fields["pixels"].reshape(-1, SIDE, 2, SIDE, 2).mean(axis=(2, 4))
    return (pixels / 255).astype(np.float32)


def text() -> Split:
    """Python's reference manual in windows of 64 characters, and the same one character later."""
    return tuple(Dataset(part) for part in gpt.DATA())


class Lines(nn.Module):
    """An LSTM that reads an image line by line."""

    def __init__(self) -> None:
        super().__init__()
        self.cell, self.output = nn.LSTM(SIDE, 32, batch_first=True), nn.Linear(32, 10)

    def forward(self, x: Tensor) -> Tensor:
        return self.output(self.cell(x.squeeze(1))[0][:, -1])


class Patches(nn.Module):
    """A small vision transformer."""

    def __init__(self) -> None:
        super().__init__()
        self.patches, self.place = nn.Conv2d(1, 24, 2, stride=2), nn.Parameter(torch.zeros(1, 49, 24))
        self.layer = nn.TransformerEncoderLayer(24, 3, 48, 0.0, "gelu", batch_first=True, norm_first=True)
        self.output = nn.Linear(24, 10)

    def forward(self, x: Tensor) -> Tensor:
        return self.output(self.layer(self.patches(x).flatten(2).transpose(1, 2) + self.place).mean(dim=1))


def convolutional() -> nn.Module:
    first = nn.Conv2d(1, 6, 5, padding=2), nn.ReLU(), nn.MaxPool2d(2), nn.Conv2d(6, 16, 3), nn.ReLU()
    return nn.Sequential(*first, nn.Flatten(), nn.Linear(400, 10))


def residual() -> nn.Module:
    first = nn.Conv2d(1, 8, 3, 1, 1, bias=False), nn.BatchNorm2d(8), nn.ReLU(), Residual(8, 16, 2)
    return nn.Sequential(*first, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(16, 10))


class Bottleneck(nn.Module):
    """An autoencoder: an image through 24 numbers and back."""

    def __init__(self) -> None:
        super().__init__()
        inner, outer = nn.Linear(SIDE * SIDE, 96), nn.Linear(96, SIDE * SIDE)
        self.layers = nn.Sequential(
            nn.Flatten(), inner, nn.ReLU(), nn.Linear(96, 24), nn.Linear(24, 96), nn.ReLU(), outer, nn.Sigmoid()
        )

    def forward(self, x: Tensor) -> Tensor:
        return self.layers(x).view_as(x)


def share_right(outputs: np.ndarray, targets: np.ndarray) -> float:
    return float((outputs.argmax(axis=-1) == targets).mean())


def share_explained(outputs: np.ndarray, targets: np.ndarray) -> float:
    """1 for a perfect copy, 0 for the mean image."""
    return 1 - float(np.square(outputs - targets).mean() / np.square(targets - targets.mean(axis=0)).mean())


@dataclass(frozen=True)
class Trial:
    """One family. ``least`` is far above what guessing gets."""

    model: Callable[[], nn.Module]
    data: Callable[[], Split] = digits
    loss: Callable[[Tensor, Tensor], Tensor] = functional.cross_entropy
    score: Callable[[np.ndarray, np.ndarray], float] = share_right
    least: float = 0.5
    steps: int = 150


TRIALS = {
    "LeNet": Trial(convolutional),
    "ResNet": Trial(residual),
    "ViT": Trial(Patches),
    "LSTM": Trial(Lines),
    "autoencoder": Trial(Bottleneck, images, functional.mse_loss, share_explained, steps=600),
    # Guessing the commonest character, a space, is right in one of six.
    "GPT": Trial(lambda: gpt.Gpt(len(gpt.ALPHABET), gpt.CONTEXT, 48, 4, 1), text, gpt.loss, least=0.25),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", TRIALS)
def test_a_network_does_as_well_as_pytorchs_on_real_data(name: str) -> None:
    trial = TRIALS[name]
    train, test = trial.data()
    torch.manual_seed(3)
    model = trial.model()
    optimizer = torch.optim.Adam(model.parameters(), lr=3e-3)
    trained = train_both(model, optimizer, trial.loss, train, steps=trial.steps, batch_size=BATCH)
    given, targets = (array[:TESTED] for array in test.fields.values())
    evaluation = trained.task.check()[2]
    executor, job, outputs = Executor(evaluation), job_of(evaluation, trained.task, test, BATCH), []
    for first in range(0, TESTED, BATCH):
        batch = {next(iter(test.fields)): given[first : first + BATCH]}
        outputs.append(executor.run_step(trained.state, job, 0, batch, trained.task.scalars[0]).metrics["logits"])
    with torch.no_grad():
        found = trained.model.eval()(torch.from_numpy(given)).numpy()
    ours, theirs = trial.score(np.concatenate(outputs), targets), trial.score(found, targets)
    assert abs(ours - theirs) <= 0.02
    assert ours > trial.least, "little better than guessing"
