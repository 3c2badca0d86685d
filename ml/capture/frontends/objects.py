"""The front end for live objects, such as a notebook's model, optimizer and data."""

from __future__ import annotations

import math
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import torch
from torch import nn
from torch.optim.lr_scheduler import LRScheduler

from solvent.ml.capture.config import DEFAULT_BATCH_SIZE, DEFAULT_STEPS, Supervised, TrainingConfig
from solvent.ml.capture.optim.schedules import choose_interval
from solvent.ml.capture.trace.objective import Loss
from solvent.ml.progress import stage
from solvent.ml.samples.sources import TaskFileError, call_source, find_batch_size, load_data
from solvent.ml.training.data import Dataset


class WrongLength(TaskFileError):
    """``steps`` and ``epochs`` conflict or are out of range."""


def from_objects(  # noqa: PLR0913 - the parts of a training loop
    model: nn.Module,
    loss: Loss | None,
    optimizer: torch.optim.Optimizer,
    data: Any,
    *,
    steps: int | None = None,
    epochs: float | None = None,
    batch_size: int | None = None,
    scheduler: LRScheduler | None = None,
    schedule_interval: str | None = None,
    validation: Any = None,
    target: str | None = None,
    **settings: Any,
) -> TrainingConfig:
    """Load the data, and return the `TrainingConfig` of a model, its loss and its optimizer.

    The arguments are those of `solvent.train`. ``settings`` are further fields of `TrainingConfig`.

    :raises TaskFileError: if the objects or settings are invalid.
    :raises DataMissing: if the data cannot be found.
    :raises DataMalformed: if the data cannot be converted.
    """
    if steps is not None and epochs is not None:
        raise WrongLength("`steps` and `epochs` are mutually exclusive; pass only one")
    if not isinstance(model, nn.Module) or not (loss is None or callable(loss)):
        given = ", ".join(type(one).__name__ for one in (model, loss, optimizer))
        raise TaskFileError(f"expected (model, loss or None, optimizer) as the first arguments, got ({given})")
    train, test = read_samples(data, validation, target)
    batch_size = choose_batch_size(batch_size, data, len(train))
    steps = count_steps(epochs, len(train), batch_size) if epochs is not None else steps or DEFAULT_STEPS
    settings |= {name: list(value) for name, value in settings.items() if isinstance(value, Iterator)}
    return TrainingConfig(
        trainer=Supervised(model, loss, optimizer, () if scheduler is None else (scheduler,)),
        train=train,
        test=test,
        steps=steps,
        batch_size=batch_size,
        interval=choose_interval(schedule_interval, epochs or 0, steps, max(1, len(train) // batch_size)),
        source_file=getattr(sys.modules["__main__"], "__file__", None),  # a notebook has none
        **settings,
    )


def read_samples(data: Any, validation: Any, target: str | None) -> tuple[Dataset, Dataset]:
    """Load (train, test). Without ``validation``, a file or folder holds out a part of its own."""
    with stage("loading the data"):
        return load_data(data if validation is None else (call_source(data), call_source(validation)), Path(), target)


def count_steps(epochs: float, samples: int, batch_size: int) -> int:
    """Convert epochs to steps. Raises `WrongLength`."""
    if epochs <= 0:
        raise WrongLength(f"`epochs` must be positive, got {epochs}")
    return math.ceil(epochs * samples / batch_size)


def choose_batch_size(given: int | None, data: Any, samples: int) -> int:
    """Choose the given size, else the loader's, else the default, or all samples if they are fewer."""
    return given or find_batch_size(data) or min(DEFAULT_BATCH_SIZE, samples)
