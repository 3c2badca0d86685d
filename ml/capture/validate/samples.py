"""Samples that PyTorch would stumble over some day: a label beyond the last class, a token beyond the table, a NaN.

A program reads no memory that is not there: it would train on, to NaN, and be paid for. The model runs on two samples
made up of the smallest and the largest number of every column; if it takes these, it takes all between. If not, the
real samples with these numbers say whether one of them is to blame, and which.
"""

from __future__ import annotations

import math
import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

import numpy as np
import torch

from solvent.ml.capture.task import keeping_modes
from solvent.ml.capture.trace.eager import Trainable, Training, putting_back
from solvent.ml.training.data import DataMalformed, Dataset
from solvent.ml.training.dtypes import describe

Place = tuple[int, ...]
FROM_ZERO = "number classes and tokens from 0, and make the output layer or embedding large enough"
COLUMNS = 64
"""Fields with up to so many numbers a sample may have a table for each column; of others, one is looked at."""
NEGATIVES = 16
"""So many negative numbers are tried one by one: -100 may mean "no label", and -1 nothing."""
ORDINARY = 16
"""So many of the first samples are tried, until one works to which the rare numbers can be compared."""


def check_samples(training: Trainable, data: Dataset, batch_size: int) -> None:
    """Raise `DataMalformed` with the first number that model or loss cannot take, though they take others."""
    _refuse_improbable(training, data)
    with _evaluating(training):
        if all(_trouble(training, samples, batch_size) is None for samples in _extremes(data)):
            return
        places = [(name, place) for name, array in data.fields.items() for place in _rare_places(array)]
        rows = sorted({place[0] for _, place in places})
        groups = [rows[first : first + batch_size] for first in range(0, len(rows), batch_size)]
        if all(_trouble(training, _samples(data, group), batch_size) is None for group in groups):
            return
        singly = (_samples(data, [row]) for row in (*range(min(ORDINARY, len(data))), *rows))
        fine = next((sample for sample in singly if _trouble(training, sample, batch_size) is None), None)
        if fine is None:
            return  # no matter of single numbers: the capture says more
        for name, place in places:
            pair = {field: np.repeat(array, 2, axis=0) for field, array in fine.items()}
            pair[name][(0, *place[1:])] = data.fields[name][place]
            trouble = _trouble(training, pair, batch_size)
            if trouble is not None:
                advice = FROM_ZERO if "IndexError" in trouble else "fix or remove such samples"
                what = describe(name, data.fields[name], place)
                raise DataMalformed(f"{what}, for which {trouble.rstrip('.')}; {advice}")


def is_taken(training: Trainable, batch: Dataset) -> bool:
    """Whether model and loss take these samples as a batch."""
    with _evaluating(training):
        return _trouble(training, batch.fields, len(batch)) is None


@contextmanager
def _evaluating(training: Trainable) -> Iterator[None]:
    with putting_back(training), keeping_modes(training.model), warnings.catch_warnings(), torch.no_grad():
        warnings.simplefilter("ignore")
        training.model.eval()
        yield


def _refuse_improbable(training: Trainable, data: Dataset) -> None:
    """PyTorch's binary cross-entropy with logits takes labels such as -1 or 2, and then falls without end."""
    if isinstance(training, Training) and type(training.objective.loss) is torch.nn.BCEWithLogitsLoss:
        name = training.objective.targets[0].field
        labels = data.fields[name]
        for place in (_place(labels, int(labels.argmin())), _place(labels, int(labels.argmax()))):
            if labels[place] < 0 or labels[place] > 1:
                raise DataMalformed(f"{describe(name, labels, place)}: BCEWithLogitsLoss needs labels from 0 to 1")


def _samples(data: Dataset, rows: Sequence[int]) -> dict[str, np.ndarray]:
    return {name: array[rows] for name, array in data.fields.items()}


def _extremes(data: Dataset) -> Iterator[dict[str, np.ndarray]]:
    """Samples with the largest and the smallest number of each column, and real ones with negative integers: a sample
    full of -100 has no label at all."""
    rows = {place[0] for array in data.fields.values() for place in _negative_places(array)}
    if rows:
        yield _samples(data, sorted(rows))
    for end in (np.max, np.min):
        yield {
            name: (np.max if array.dtype == np.int32 and array.min() < 0 else end)(array, axis=0, keepdims=True)
            for name, array in data.fields.items()
        }


def _trouble(training: Trainable, samples: Mapping[str, np.ndarray], batch_size: int) -> str | None:
    """What goes wrong with a batch of these samples, repeated until it is full."""
    count = len(next(iter(samples.values())))
    batch = {name: array[np.arange(batch_size) % count] for name, array in samples.items()}
    try:
        loss = float(training.compute_loss(batch, ()))
    except Exception as error:  # whatever the user's code or PyTorch raises
        reason = (str(error) or "no reason given").splitlines()[0]
        return f"PyTorch raises {type(error).__name__}: {reason}"
    return None if math.isfinite(loss) else f"the loss is {loss}"


def _rare_places(array: np.ndarray) -> Iterator[Place]:
    """Where the smallest and largest integers are, by column if there are few, and the first NaN or infinity."""
    if not array.size or array.dtype == np.uint8:
        return
    if array.dtype == np.float32:
        if not math.isfinite(float(array.min()) + float(array.max())):
            yield _place(array, int((~np.isfinite(array)).argmax()))
        return
    yield from _negative_places(array)
    yield _place(array, int(array.argmin()))
    yield _place(array, int(array.argmax()))
    columns = array.reshape(len(array), -1)
    if 1 < columns.shape[1] <= COLUMNS and array.max() > 0:
        for column, rows in enumerate(zip(columns.argmin(0), columns.argmax(0), strict=True)):
            yield from (_place(array, int(row) * columns.shape[1] + column) for row in rows)


def _negative_places(array: np.ndarray) -> Iterator[Place]:
    """Where the first of each small negative integer is, and the smallest of all."""
    if array.dtype != np.int32 or not array.size or array.min() >= 0:
        return
    for number in range(max(int(array.min()), -NEGATIVES), 0):
        if (array == number).any():
            yield _place(array, int((array == number).argmax()))
    yield _place(array, int(array.argmin()))


def _place(array: np.ndarray, flat: int) -> Place:
    return tuple(int(one) for one in np.unravel_index(flat, array.shape))
