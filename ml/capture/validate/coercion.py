"""Coercion of unambiguous dtype and shape mismatches that PyTorch would reject.

Files do not specify whether a number is a class or a quantity, or whether a target is a column. Data that the model and
the loss accept is never changed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import combinations

import numpy as np
import torch
from torch import nn

from solvent.ml.capture.batches.short_batches import (
    count_trial_rows,
)
from solvent.ml.capture.user_step.eager import Training
from solvent.ml.capture.user_step.objective import OF_FRACTIONS, TARGETS, is_of_classes
from solvent.ml.capture.validate.samples import accepts_batch
from solvent.ml.capture.validate.unread_fields import find_unread
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.datasets.dtypes import narrow

Fit = Callable[[Dataset], Dataset]
FUNCTIONS = tuple(
    getattr(nn.functional, name)
    for name in ("mse_loss", "l1_loss", "smooth_l1_loss", "huber_loss", "binary_cross_entropy_with_logits")
)
"""Losses that compare one number with one."""


def fit_data(begin: Callable[[Dataset], Training], train: Dataset, test: Dataset, size: int) -> tuple[Dataset, Dataset]:
    """Return (train, test) with the fewest changes that let the training from ``begin`` take a batch of ``size``.

    Fields that the model takes by ``**kwargs`` and never reads are dropped.
    """
    training = begin(train)
    size = min(size, max(2, count_trial_rows(training.model, train, size)))
    if unread := find_unread(training, train.take(slice(size))):
        train, test = (split.select(train.fields.keys() - unread) for split in (train, test))
        training = begin(train)
    fits = list(_find_fits(training, train))
    first = train.take(slice(size))
    for count in range(len(fits) + 1 if fits else 0):
        for chosen in combinations(fits, count):
            tried = _apply(chosen, first)
            if accepts_batch(begin(tried), tried):
                return _apply(chosen, train), _apply(chosen, test)
    return train, test


def _apply(fits: tuple[Fit, ...], data: Dataset) -> Dataset:
    for fit in fits:
        data = fit(data)
    return data


def _find_fits(training: Training, data: Dataset) -> Iterator[Fit]:
    objective = training.objective
    loss = training.objective.loss
    if len(objective.inputs) != 1 or len(objective.targets) != 1:
        return
    input_field, target = objective.inputs[0].field, objective.targets[0].field
    if input_field in TARGETS and target not in TARGETS:
        input_field, target = target, input_field
        yield lambda dataset: replace(dataset, fields=dict(reversed(dataset.fields.items())))
    if data.fields[input_field].dtype == np.int32:
        yield lambda dataset: replace(dataset, types={**dataset.types, input_field: "float32"})
    labels = data.fields[target]
    if is_of_classes(loss) and labels.dtype == np.float32 and labels.ndim == 1 and (labels == np.floor(labels)).all():
        yield _changing(target, lambda array: narrow(target, array.astype(np.int64)))
    if is_of_classes(loss) and labels.dtype != np.float32 and labels.shape[1:] == (1,):
        yield _changing(target, lambda array: array[:, 0])
    is_table = input_field == "features" and bool(data.note)
    if is_table and labels.ndim == 1 and (isinstance(loss, OF_FRACTIONS) or loss in FUNCTIONS):
        yield _changing(target, lambda array: narrow(target, array.astype(np.float64))[:, None])


def _changing(name: str, change: Callable[[np.ndarray], np.ndarray]) -> Fit:
    return lambda data: replace(data, fields={**data.fields, name: change(data.fields[name])})


def types_of(data: Dataset) -> dict[str, torch.dtype]:
    """Return the fields that the model takes in another dtype than the stored one."""
    return {name: getattr(torch, kind) for name, kind in data.types.items()}
