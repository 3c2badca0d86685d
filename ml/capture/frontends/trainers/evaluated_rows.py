"""Identifying the rows that a trainer evaluates, so that a repeated call reports no metrics of other rows."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

import numpy as np
from torch import Tensor
from torch.utils.data import IterableDataset

from solvent.ml.capture.frontends.trainers.guards.data_guard import list_data_roots
from solvent.ml.capture.frontends.trainers.variables import keeping_variables
from solvent.ml.capture.user_step.operation_digest import bytes_of
from solvent.ml.samples.recording import seeded


def digest_datasets(datasets: Sequence[Any]) -> str:
    """Return a digest of the arrays, numbers and texts in some datasets. Batch size and shuffling do not change it."""
    digest = hashlib.blake2b(digest_size=16)
    with seeded(0), keeping_variables(list_data_roots(datasets)):
        for dataset in datasets:
            if isinstance(dataset, IterableDataset):  # reading a stream may use it up
                continue
            with suppress(Exception):  # a dataset may take only its own sampler's keys; then its metrics decide alone
                for index in range(len(dataset)):
                    for content in _list_contents(dataset[index]):
                        digest.update(content)
    return digest.hexdigest()


def _list_contents(value: Any) -> Iterator[bytes | memoryview]:
    if isinstance(value, Mapping):
        for key in sorted(value, key=str):
            yield from _list_contents(value[key])
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _list_contents(item)
    elif isinstance(value, Tensor):
        yield bytes_of(value)
    elif isinstance(value, str | int | float):
        yield f"{value!a},".encode()
    elif hasattr(value, "__array_interface__"):  # NumPy's arrays and scalars, and images
        array = np.asarray(value)
        if not array.dtype.hasobject:  # whose bytes are addresses
            yield array.tobytes()
