"""Checks for samples that would fail later in training: an out-of-range label or token, or a NaN.

A program raises no index error: it would train on to NaN, at the submitter's cost. So the model runs on two synthetic
samples with each column's minimum and maximum. If it accepts those, it accepts all between. Otherwise the real samples
with these values are tested to find the culprit.
"""

from __future__ import annotations

import math
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

import numpy as np
import torch

from solvent.ml.capture.batches.short_batches import FEWEST_TOKENS, count_trial_rows, cut_rows, find_length
from solvent.ml.capture.user_step.eager import Trainable, Training, restoring_state
from solvent.ml.capture.user_step.modes import keeping_modes
from solvent.ml.training.datasets.data import DataMalformed, Dataset
from solvent.ml.training.datasets.dtypes import describe

Place = tuple[int, ...]
FROM_ZERO = "number classes and tokens from 0, and make the output layer or embedding large enough"
COLUMNS = 64
"""Fields with up to this many values per sample are checked by column, since each may have its own table."""
NEGATIVES = 16
"""How many negative values are tried separately: -100 may mean "no label" while -1 is invalid."""
ORDINARY = 16
"""How many of the first samples are tried to find a valid baseline for the rare values."""
SLOW_MODEL = 1_000_000
"""The number of parameters from which a sample is repeated only a few times, unless the model needs a whole batch."""


def check_samples(training: Trainable, data: Dataset, batch_size: int) -> bool:
    """Raise `DataMalformed` for the first value that the model or the loss rejects while accepting others.

    :returns: whether they accept any samples at all.
    """
    _refuse_improbable(training, data)
    rows = count_trial_rows(training.model, data, batch_size, SLOW_MODEL)
    if rows == 1 < batch_size:
        with suppress(DataMalformed):  # alone, a row without a label has a loss of NaN
            if _check_in_batches(training, data, rows):
                return True
        rows = 2
    return any(_check_in_batches(training, data, size) for size in dict.fromkeys((rows, batch_size)))


def _check_in_batches(training: Trainable, data: Dataset, batch_size: int) -> bool:
    with _evaluating(training):
        if all(_trouble(training, samples, batch_size) is None for samples in _extremes(data, batch_size)):
            return True
        places = [(name, place) for name, array in data.fields.items() for place in _rare_places(array)]
        rows = sorted({place[0] for _, place in places})
        groups = [rows[first : first + batch_size] for first in range(0, len(rows), batch_size)]
        if all(_trouble(training, _samples(data, group), batch_size) is None for group in groups) and groups:
            return True
        singly = (_samples(data, [row]) for row in (*range(min(ORDINARY, len(data))), *rows))
        fine = next((sample for sample in singly if _trouble(training, sample, batch_size) is None), None)
        if fine is None:
            return False  # no matter of single numbers: the capture says more
        for name, place in places:
            pair = {field: np.repeat(array, 2, axis=0) for field, array in fine.items()}
            pair[name][(0, *place[1:])] = data.fields[name][place]
            trouble = _trouble(training, pair, batch_size)
            if trouble is not None:
                advice = FROM_ZERO if "IndexError" in trouble else "fix or remove such samples"
                what = describe(name, data.fields[name], place)
                raise DataMalformed(f"{what}, for which {trouble.rstrip('.')}; {advice}")
    return True


def list_trials(batch: Dataset) -> list[Dataset]:
    """Return the parts of a batch that may do for a trial, smallest first: two rows, of a few tokens if of texts."""
    few = batch.take(slice(2))
    return [cut_rows(few, FEWEST_TOKENS), few] if find_length(few) > FEWEST_TOKENS else [few]


def take_trial(training: Trainable, batch: Dataset) -> dict[str, np.ndarray]:
    """Return the first of `list_trials` that model and loss accept, or else the whole batch."""
    return next((trial for trial in list_trials(batch) if accepts_batch(training, trial)), batch).fields


def accepts_batch(training: Trainable, batch: Dataset) -> bool:
    """Return whether model and loss take these samples as a batch."""
    with _evaluating(training):
        return _trouble(training, batch.fields, len(batch)) is None


@contextmanager
def _evaluating(training: Trainable) -> Iterator[None]:
    with restoring_state(training), keeping_modes(training.model), warnings.catch_warnings(), torch.no_grad():
        warnings.simplefilter("ignore")
        training.model.eval()
        yield


def _refuse_improbable(training: Trainable, data: Dataset) -> None:
    """Reject labels such as -1 or 2 for BCE with logits: PyTorch accepts them, and the loss is then unbounded."""
    if isinstance(training, Training) and type(training.objective.loss) is torch.nn.BCEWithLogitsLoss:
        name = training.objective.targets[0].field
        labels = data.fields[name]
        for place in (_place(labels, int(labels.argmin())), _place(labels, int(labels.argmax()))):
            if labels[place] < 0 or labels[place] > 1:
                raise DataMalformed(f"{describe(name, labels, place)}: BCEWithLogitsLoss needs labels from 0 to 1")


def _samples(data: Dataset, rows: Sequence[int]) -> dict[str, np.ndarray]:
    return {name: array[rows] for name, array in data.fields.items()}


def _extremes(data: Dataset, batch_size: int) -> Iterator[dict[str, np.ndarray]]:
    """Samples with the largest and the smallest number of each column, and real ones with negative integers: a sample
    full of -100 has no label at all."""
    rows = sorted({place[0] for array in data.fields.values() for place in _negative_places(array)})
    for first in range(0, len(rows), batch_size):
        yield _shorten(_samples(data, rows[first : first + batch_size]))

    def build_sample(end: Callable[..., np.ndarray]) -> dict[str, np.ndarray]:
        return {
            name: (np.max if array.dtype == np.int32 and array.min() < 0 else end)(array, axis=0, keepdims=True)
            for name, array in data.fields.items()
        }

    yield build_sample(np.max)  # whole, since the rows may be too long for the model
    yield _shorten(build_sample(np.min))


def _shorten(samples: dict[str, np.ndarray]) -> dict[str, np.ndarray]:
    """Of long texts, keep only the columns with a rare value, the first, and a few with labels. All share one table."""
    if find_length(Dataset(samples)) <= COLUMNS:
        return samples
    texts = [array for array in samples.values() if array.ndim > 1]
    rare = [column for array in texts for _, column in _rare_places(array)]
    is_labelled = np.logical_and.reduce([array >= 0 for array in texts])
    labelled = np.argsort(-is_labelled.sum(axis=0), kind="stable")[:FEWEST_TOKENS]
    columns = np.unique([0, *rare, *labelled])  # a causal loss skips the first label, so that must stay the first
    return {name: array.take(columns, axis=1) if array.ndim > 1 else array for name, array in samples.items()}


def _trouble(training: Trainable, samples: Mapping[str, np.ndarray], batch_size: int) -> str | None:
    """Describe the failure, if any, of a batch filled by repeating these samples."""
    count = len(next(iter(samples.values())))
    batch = {name: array[np.arange(batch_size) % count] for name, array in samples.items()}
    try:
        loss = float(training.compute_loss(batch, ()))
    except Exception as error:  # whatever the user's code or PyTorch raises
        reason = (str(error) or "no reason given").splitlines()[0]
        return f"PyTorch raises {type(error).__name__}: {reason}"
    return None if math.isfinite(loss) else f"the loss is {loss}"


def _rare_places(array: np.ndarray) -> Iterator[Place]:
    """Return the positions of the extreme integers (by column if there are few), and of the first NaN or infinity."""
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
    """Return the first position of each small negative integer, and of the smallest of all."""
    if array.dtype != np.int32 or not array.size or array.min() >= 0:
        return
    for number in range(max(int(array.min()), -NEGATIVES), 0):
        if (array == number).any():
            yield _place(array, int((array == number).argmax()))
    yield _place(array, int(array.argmin()))


def _place(array: np.ndarray, flat: int) -> Place:
    return tuple(int(coordinate) for coordinate in np.unravel_index(flat, array.shape))
