"""Fixed samples from loaders whose ``collate_fn`` pads each batch to its own length.

That function gets each sample together with the longest of all, and so pads them all alike.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from torch.utils.data import DataLoader, default_collate
from torch.utils.data import Dataset as TorchDataset

from solvent.ml.samples.collating import Collated
from solvent.ml.samples.sample_fields import Array, fields_of
from solvent.ml.samples.torch_data import unwrap_loader


def pad_splits(*splits: Any) -> list[Any]:
    """Replace each loader that has a ``collate_fn`` by its padded samples."""
    has_collate = [isinstance(split, DataLoader) and split.collate_fn is not default_collate for split in splits]
    collated = {place: unwrap_loader(split) for place, split in enumerate(splits) if has_collate[place]}
    longest = _find_longest([*collated.values()])
    return [_Padded(collated[place], longest) if place in collated else split for place, split in enumerate(splits)]


class _Padded(TorchDataset[Mapping[str, Array]]):
    def __init__(self, data: Collated, longest: Sequence[Any]) -> None:
        self.data, self.longest = data, longest
        self.others = Counter(_list_rows(fields_of(data.collate(list(longest)))) if longest else ())

    def __len__(self) -> int:
        return len(self.data)

    def __getitem__(self, row: int) -> Mapping[str, Array]:
        fields = fields_of(self.data.collate([self.data.samples[row], *self.longest]))
        rows = _list_rows(fields)
        own, *_ = Counter(rows) - self.others  # a collate_fn may sort by length
        return {name: array[rows.index(own)] for name, array in fields.items()}


def _list_rows(fields: Mapping[str, Array]) -> list[bytes]:
    return [b"".join(np.asarray(value).tobytes() for value in row) for row in zip(*fields.values(), strict=True)]


def _find_longest(splits: Sequence[Collated]) -> list[Any]:
    """Return the first longest sample in each dimension of each field; none if all have one shape."""
    longest, shapes = dict[tuple[str, int], tuple[int, int, int]](), set[tuple[str, tuple[int, ...]]]()
    for number, row in ((number, row) for number, split in enumerate(splits) for row in range(len(split))):
        for name, array in splits[number][row].items():
            shapes.add((name, array.shape))
            for axis, size in enumerate(array.shape):
                if size > longest.get((name, axis), (-1,))[0]:
                    longest[name, axis] = size, number, row
    places = (
        sorted({shape[1:] for shape in longest.values()}) if len(shapes) > len({name for name, _ in shapes}) else []
    )
    return [splits[number].samples[row] for number, row in places]
