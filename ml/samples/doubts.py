"""Doubts about data that is valid, but probably not read as its user means it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

import numpy as np

from solvent.ml.samples.sample_fields import PASS_BATCHES, is_like_batch
from solvent.ml.samples.sources import split_source
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.differences import Difference, Kind

LARGEST_USUAL_BATCH = 512
FEWEST_NUMBERED_ROWS = 8
"""Fewer integers than this may all differ by chance."""
SCREENED_ROWS = 1000
"""So many rows rule out most columns, which spares sorting a large table."""
IDENTIFIER = re.compile(r"(?i:(.*[\W_])?(id|idx|index))|.*[a-z](Id|ID)")
ONE_BATCH = (
    "The data function was called only once, and its {samples:,} samples are all that the training sees. If it returns "
    "one batch per call, pass DataLoader([get_batch() for _ in range(steps)], batch_size=None). If they are the whole "
    "dataset, pass them in place of the function."
)
LIST_OF_BATCHES = (
    "The list is read as {samples:,} samples, but each item looks like a batch ({shapes}). If they are batches, "
    "{remedy}. If they are samples, pass DataLoader(samples, batch_size={size}, shuffle=True)."
)
TWO_BATCHES = (
    "The list of two items is read as (train, test), so only the first is trained on. If they are batches, "
    f"{PASS_BATCHES}. If they are splits, pass a tuple."
)
ROW_NUMBER = (
    "The column {name!r} seems to number the rows, and is an input of the model. If the table is sorted, that gives "
    "the target away: drop the column, unless it is a feature."
)


def list_doubts(data: Any, source: Any, train: Dataset, batch_size: int | None) -> Iterator[Difference]:
    """Yield the doubts about fixed samples. Nothing is read or called again.

    :param data: as the user passed it. ``source`` is the result of `call_source`, and ``train`` that of `load_data`.
    :param batch_size: None if the user gave none.
    """
    samples, held_out = split_source(source)
    if isinstance(samples, list) and len(samples) == len(train) and is_like_batch(samples[0]):
        shapes = ", ".join(f"{name} {list(array.shape[1:])}" for name, array in train.fields.items())
        text = LIST_OF_BATCHES.format(samples=len(train), shapes=shapes, remedy=PASS_BATCHES, size=batch_size or "N")
        yield Difference(Kind.DATA, text)
    elif isinstance(source, list) and held_out is not None:
        if len(train) <= LARGEST_USUAL_BATCH and is_like_batch(samples):
            yield Difference(Kind.DATA, TWO_BATCHES)
    elif callable(data) and held_out is None and isinstance(samples, tuple | list | Mapping):
        fits_one_batch = len(train) <= (batch_size or LARGEST_USUAL_BATCH)
        if (fits_one_batch and not _is_named_for_dataset(data)) or _is_named_for_batch(data):
            yield Difference(Kind.DATA, ONE_BATCH.format(samples=len(train)))
    yield from list_row_numbers(train)


def _is_named_for_dataset(function: Any) -> bool:
    """Check for a task file's ``def DATA``, which returns all samples by definition."""
    return getattr(function, "__name__", "") == "DATA"


def _is_named_for_batch(function: Any) -> bool:
    """Check for a function such as ``get_batch``, also behind a lambda or `partial`."""
    if isinstance(function, partial):
        function = function.func
    names = [getattr(function, "__name__", "")]
    if names == ["<lambda>"]:
        names = [*function.__code__.co_names, *function.__code__.co_freevars]
    return any(name.lower().endswith("batch") for name in names)


def list_row_numbers(train: Dataset) -> Iterator[Difference]:
    """Yield a doubt for each input column of a table that seems to number its rows."""
    names = train.columns.features
    for place, name in enumerate(names):
        column = train.fields["features"][:, place]
        first_rows = column[:SCREENED_ROWS]
        if len(column) < 2 or (first_rows != np.floor(first_rows)).any():
            continue
        if IDENTIFIER.fullmatch(name.strip()):
            # Above 2^24, float32 merges neighbouring numbers.
            is_numbering = column.max() > 2**24 or _are_distinct(column)
        else:
            # A split leaves gaps in the numbers. A table's only input is surely meant as one.
            is_dense = float(column.max()) - float(column.min()) < 2 * len(column)
            is_numbering = len(names) > 1 and len(column) >= FEWEST_NUMBERED_ROWS and is_dense and _are_distinct(column)
        if is_numbering:
            yield Difference(Kind.DATA, ROW_NUMBER.format(name=name))


def _are_distinct(column: np.ndarray) -> bool:
    return all(len(np.unique(rows)) == len(rows) for rows in (column[:SCREENED_ROWS], column))
