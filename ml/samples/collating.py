"""Support for a ``DataLoader`` with a ``collate_fn``, such as one that pads sequences.

Such a function pads each batch to its longest sample, but a task's samples have one shape. So each sample is collated
together with the longest of the whole dataset, and the user's own padding applies.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from typing import Any

import numpy as np
from torch.utils.data import DataLoader
from torch.utils.data import Dataset as TorchDataset
from torch.utils.data import default_collate as torch_collate

from solvent.ml.samples.parts import Array, parts_of
from solvent.ml.training.data_errors import DataMalformed

Collate = Callable[[list[Any]], Any]


class Collated(TorchDataset[Mapping[str, Array]]):
    """A dataset whose samples are each collated with the ``longest`` ones."""

    def __init__(self, samples: Any, collate: Collate, longest: Sequence[Any] = ()) -> None:
        self.samples, self.collate, self.longest = samples, collate, longest

    def __len__(self) -> int:
        return len(self.samples)

    def __getitem__(self, row: int) -> Mapping[str, Array]:
        samples = [self.samples[row], *self.longest]
        fields = parts_of(self.collate(samples))
        for name, array in fields.items():
            if array.ndim == 0 or len(array) != len(samples):
                raise DataMalformed(
                    f"collate_fn returns {name} of shape {list(array.shape)} for {len(samples)} samples: the first "
                    "dimension must be the batch (for pad_sequence, pass batch_first=True)"
                )
        place = self._place(fields)
        return {name: array[place] for name, array in fields.items()}

    def _place(self, fields: Mapping[str, Array]) -> int:
        """Find the sample's row in its batch: for packed sequences, ``collate`` sorts by length."""
        rows = _rows(fields)
        (own, *_) = Counter(rows) - self._companions
        return rows.index(own)

    @cached_property
    def _companions(self) -> Counter[bytes]:
        return Counter(_rows(parts_of(self.collate(list(self.longest)))) if self.longest else ())

    def refuse_mixing(self, rows: Sequence[int]) -> None:
        """Raise `DataMalformed` if a collated sample depends on the others in its batch."""
        together = parts_of(self.collate([*(self.samples[row] for row in rows), *self.longest]))
        for row in rows:
            for name, alone in self[row].items():
                if alone.dtype.kind in "biuf" and not any(_is_near(alone, one) for one in together[name]):
                    raise DataMalformed(
                        f"collate_fn's result for {name}[{row}] depends on the other samples of its batch, but "
                        "samples are collated only once: mix or normalise batches in the model or in a step() function"
                    )


def _rows(fields: Mapping[str, Array]) -> list[bytes]:
    return [b"".join(np.asarray(part).tobytes() for part in row) for row in zip(*fields.values(), strict=True)]


def _is_near(one: Array, other: Array) -> bool:
    return one.shape == other.shape and np.allclose(one, other, rtol=1e-4, atol=1e-5, equal_nan=True)


def has_collate(data: Any) -> bool:
    """Return whether this is a loader with a custom ``collate_fn``."""
    return isinstance(data, DataLoader) and data.collate_fn is not torch_collate


def find_longest(parts: Sequence[Collated]) -> list[Any]:
    """Find a longest sample for each dimension of each field; none if all samples have the same shape."""
    longest: dict[tuple[str, int], tuple[int, int, int]] = {}
    shapes = set()
    for number, part in enumerate(parts):
        for row in range(len(part)):
            for name, array in part[row].items():
                shapes.add((name, array.shape))
                for place, size in enumerate(array.shape):
                    if (name, place) not in longest or size > longest[name, place][0]:
                        longest[name, place] = size, number, row
    if len(shapes) == len({name for name, _ in shapes}):
        return []
    return [
        parts[number].samples[row] for number, row in sorted({(number, row) for _, number, row in longest.values()})
    ]
