"""Checking on all rows that a dataset's samples are fixed: neither random, nor dependent on their batch.

A few rows do not show the augmentation of a rare class, or a ``collate_fn`` that drops the few bad samples.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from copy import deepcopy
from time import monotonic
from typing import Any

import numpy as np
from torch.utils.data import ConcatDataset, DataLoader, Subset

from solvent.ml.samples.collating import Collated
from solvent.ml.samples.global_generators import GeneratorStates
from solvent.ml.samples.hugging_face import is_stored
from solvent.ml.samples.recording import seeded
from solvent.ml.samples.sample_fields import Array, fields_of
from solvent.ml.samples.torch_data import PATIENCE, READ_AGAIN, is_near, is_repeatable, is_tensors, unwrap_loader

Fields = Mapping[str, Array]


def is_every_row_fixed(data: Any, batch_size: int) -> bool:
    """Return whether each sample of a dataset or a loader is the same in every reading, alone or in a batch."""
    samples = unwrap_loader(data) if isinstance(data, DataLoader) else data
    if _is_only_stored(samples) or not hasattr(samples, "__len__") or not len(samples):
        return True
    order = np.random.default_rng(0).permutation(len(samples)).tolist()
    reader = _Reader(samples)
    with seeded(0):
        for start in range(0, len(order), batch_size):
            rows = order[start : start + batch_size]
            alone = [reader.read(row) for row in rows]
            if reader.has_varied or not _is_same_in_batch(samples, rows, alone):
                return False
        return is_repeatable(samples, reader.drawing[:READ_AGAIN])


def _is_only_stored(data: Any) -> bool:
    """Return whether no code of the user's runs when a batch is read."""
    if type(data) is Subset:
        return _is_only_stored(data.dataset)
    if type(data) is ConcatDataset:
        return all(map(_is_only_stored, data.datasets))
    return type(data) is list or is_stored(data) or (is_tensors(data) and not _reads_batches(data))


def _reads_batches(data: Any) -> bool:
    """Return whether a loader reads a dataset by a ``__getitems__`` that may differ from its ``__getitem__``."""
    if type(data) is Subset:
        return _reads_batches(data.dataset)
    return bool(getattr(data, "__getitems__", None))


class _Reader:
    """Reads samples, and notes whether one ``has_varied`` in a second reading. Mutable.

    A row is read twice if it has drawn from a global generator. For other generators, all are while there is time.
    """

    def __init__(self, samples: Any) -> None:
        self.has_varied = False
        self.drawing: list[int] = []
        """The rows that have drawn random numbers."""
        self._samples = samples
        self._until = monotonic() + PATIENCE

    def read(self, row: int) -> Fields:
        generators = _read_generators()
        fields = deepcopy(fields_of(self._samples[row]))  # another reading may change them in place
        has_drawn = _read_generators() != generators
        if has_drawn:
            self.drawing.append(row)
        if has_drawn or monotonic() < self._until:
            self.has_varied |= not _agree(fields, fields_of(self._samples[row]), _is_equal)
        return fields


def _read_generators() -> tuple[Any, ...]:
    states = GeneratorStates.read()
    _, words, *position = states.numpy
    torch_states = (states.cpu, *states.gpus.values())
    return [state.numpy().tobytes() for state in torch_states], words.tobytes(), position, states.python


def _is_same_in_batch(samples: Any, rows: list[int], alone: list[Fields]) -> bool:
    """Return whether a loader's batch of some rows holds the samples that they are ``alone``."""
    is_collated = isinstance(samples, Collated)
    dataset = samples.samples if is_collated else samples
    if not is_collated and not _reads_batches(dataset):
        return True
    try:
        fetched = dataset.__getitems__(rows) if _reads_batches(dataset) else [dataset[row] for row in rows]
        if is_collated:
            stacked = {name: np.stack([fields[name] for fields in alone]) for name in alone[0]}
            return _agree(stacked, fields_of(samples.collate(fetched)), is_near)
        return all(_agree(fields, fields_of(sample), is_near) for fields, sample in zip(alone, fetched, strict=True))
    except Exception:  # the recording reports it, if the loader raises it too
        return False


def _agree(first: Fields, other: Fields, compare: Callable[[Array, Array], bool]) -> bool:
    """Compare the numeric fields of two samples or batches."""
    numeric = (name for name, array in first.items() if array.dtype.kind in "biuf")
    return first.keys() == other.keys() and all(compare(first[name], other[name]) for name in numeric)


def _is_equal(first: Array, other: Array) -> bool:
    return first.shape == other.shape and first.tobytes() == other.tobytes()
