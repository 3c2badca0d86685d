"""The front end for live objects, such as a notebook's model, optimizer and data."""

from __future__ import annotations

import math
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import torch
from torch import nn
from torch.optim.lr_scheduler import LRScheduler
from torch.utils.data import DataLoader

from solvent.ml.capture.config import DEFAULT_BATCH_SIZE, DEFAULT_STEPS, OriginalData, Supervised, TrainingConfig
from solvent.ml.capture.frontends.loaders import record_source
from solvent.ml.capture.frontends.plateau import list_plateau_differences
from solvent.ml.capture.frontends.processes import list_process_differences
from solvent.ml.capture.optim.schedules import choose_interval, count_epoch_steps
from solvent.ml.capture.user_step.objective import Loss
from solvent.ml.progress import stage
from solvent.ml.samples.doubts import list_doubts
from solvent.ml.samples.sources import TaskFileError, call_source, find_batch_size, load_data, split_source
from solvent.ml.samples.table_header import noting_ambiguous_headers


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
    seed: int | None = None,
    **settings: Any,
) -> TrainingConfig:
    """Load the data, and return the `TrainingConfig` of a model, its loss and its optimizer.

    The arguments are those of `solvent.train`. ``settings`` are further fields of `TrainingConfig`. If the batches
    are recorded, their random numbers follow from ``seed``, by default the one that PyTorch was last given.

    :raises TaskFileError: if the objects or settings are invalid.
    :raises DataMissing: if the data cannot be found.
    :raises DataMalformed: if the data cannot be converted.
    """
    if steps is not None and epochs is not None:
        raise WrongLength("`steps` and `epochs` are mutually exclusive; pass only one")
    if not isinstance(model, nn.Module) or not (loss is None or callable(loss)):
        types = ", ".join(type(argument).__name__ for argument in (model, loss, optimizer))
        raise TaskFileError(f"expected (model, loss or None, optimizer) as the first arguments, got ({types})")
    for name, length in (("steps", steps), ("epochs", epochs)):
        if length is not None and length <= 0:
            raise WrongLength(f"`{name}` must be positive, got {length}")
    if epochs is None:
        steps = steps or DEFAULT_STEPS
    # An iterator, such as a generator of learning rates, could be read only once.
    settings |= {name: list(value) for name, value in settings.items() if isinstance(value, Iterator)}
    trainer = Supervised(model, loss, optimizer, () if scheduler is None else (scheduler,))
    refusals = list(list_process_differences(data, batch_size))
    # A loop of calls may step a scheduler between them, but not between the epochs of one.
    settings["advances"] = settings.get("advances", False) and (epochs or 1) <= 1
    if not settings["advances"]:
        refusals += list_plateau_differences(optimizer)
    returned = call_source(data)
    source = returned if validation is None else (returned, call_source(validation))
    recorded = record_source(source, batch_size, steps, epochs, torch.initial_seed() if seed is None else seed)
    if recorded:
        interval = choose_interval(schedule_interval, epochs or 0, recorded.steps, recorded.epoch)
        return recorded.configure(trainer, interval=interval, refusals=refusals, **settings)
    with stage("loading the data"), noting_ambiguous_headers() as headers:
        train, test = load_data(source, Path(), target)
    refusals += [*headers, *list_doubts(data, returned, train, batch_size)]
    batch_size = batch_size or find_batch_size(source, len(train)) or min(DEFAULT_BATCH_SIZE, len(train))
    given = OriginalData(split_source(source)[0])
    steps_per_epoch = count_epoch_steps(given.data, len(train), batch_size)
    if epochs is not None and isinstance(given.data, DataLoader):
        steps = math.ceil(epochs * steps_per_epoch)
    steps = steps or math.ceil((epochs or 0) * len(train) / batch_size)
    return TrainingConfig(
        trainer=trainer,
        train=train,
        test=test,
        steps=steps,
        batch_size=batch_size,
        given=given,
        interval=choose_interval(schedule_interval, epochs or 0, steps, steps_per_epoch),
        refusals=refusals,
        **settings,
    )
