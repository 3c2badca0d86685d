"""Reading PyTorch data: a ``Dataset``, a ``DataLoader``, or a list of tuples or mappings.

Every sample is read once and stored. Random augmentation would be frozen, so it is rejected.
"""

from __future__ import annotations

from copy import deepcopy
from time import monotonic
from typing import Any

import numpy as np
from torch.utils.data import (
    DataLoader,
    IterableDataset,
    RandomSampler,
    SequentialSampler,
    Subset,
    SubsetRandomSampler,
    TensorDataset,
)

from solvent.ml.samples.collating import Collated, find_longest, has_collate
from solvent.ml.samples.hugging_face import is_stored, read_fields
from solvent.ml.samples.parts import Array, as_array, field_names, parts_of
from solvent.ml.training.data_errors import DataMalformed
from solvent.ml.training.large_arrays import room_for

READ_AGAIN, READINGS, PATIENCE = 16, 40, 2.0
"""The samples, repeats and time limit in seconds of the check for random augmentation, which may be rare."""


def behind_collates(*given: Any) -> list[Any]:
    """Replace loaders that have a custom ``collate_fn`` by their collated samples, padded to the longest."""
    parts = {place: Collated(_loaded(one), one.collate_fn) for place, one in enumerate(given) if has_collate(one)}
    longest = find_longest([*parts.values()])
    return [
        Collated(parts[place].samples, parts[place].collate, longest) if place in parts else one
        for place, one in enumerate(given)
    ]


def read_samples(data: Any) -> dict[str, Array]:
    """Read all samples of a dataset, loader, list or ``datasets.Dataset`` as fields. Raises `DataMalformed`."""
    if isinstance(data, DataLoader):
        return read_samples(_loaded(data))
    if isinstance(data, IterableDataset):
        raise DataMalformed(
            f"{type(data).__name__} is a stream, but a task needs all samples in advance: pass "
            "list(itertools.islice(stream, COUNT))"
        )
    if is_stored(data):
        return read_fields(data)
    if isinstance(data, TensorDataset) and type(data).__getitem__ is TensorDataset.__getitem__:
        return dict(zip(field_names(len(data.tensors)), map(as_array, data.tensors), strict=True))
    if not hasattr(data, "__len__") or not len(data):
        raise DataMalformed(f"{type(data).__name__} has no samples, or no length: define __len__")
    _refuse_random(data)
    if isinstance(data, Collated):
        data.refuse_mixing(_spread_rows(data))
    return _read_each(data)


def _loaded(loader: DataLoader[Any]) -> Any:
    """Return a loader's dataset, provided that the loader only batches it."""
    sampler = loader.sampler
    if type(sampler) is SubsetRandomSampler and loader.batch_size is not None:
        return Subset(loader.dataset, [int(row) for row in sampler.indices])
    plain = isinstance(sampler, SequentialSampler) or (isinstance(sampler, RandomSampler) and not sampler.replacement)
    if loader.batch_size is None or not plain:
        name = type(sampler if loader.batch_size is not None else loader.batch_sampler).__name__
        raise DataMalformed(
            f"the DataLoader's sampler {name} is not supported, because a task shuffles all samples itself: pass the "
            "dataset, or a torch.utils.data.Subset of it"
        )
    return loader.dataset


def _spread_rows(data: Any) -> list[int]:
    """Pick rows from across the data, since only a part may be augmented."""
    return sorted({place * (len(data) - 1) // (READ_AGAIN - 1) for place in range(READ_AGAIN)})


def _refuse_random(data: Any) -> None:
    until = monotonic() + PATIENCE
    first = {row: deepcopy(parts_of(data[row])) for row in _spread_rows(data)}  # a reading may change them in place
    for reading in range(READINGS):
        if reading and monotonic() > until:
            return
        for row, parts in first.items():
            again = parts_of(data[row])
            for name, part in parts.items():
                if part.shape != again[name].shape or part.tobytes() != again[name].tobytes():
                    raise DataMalformed(
                        f"{name}[{row}] differs each time it is read, but samples are read only once: remove random "
                        "augmentation from the dataset, or move it into the model's forward(), where it runs at every "
                        "step"
                    )


def _read_each(data: Any) -> dict[str, Array]:
    """Fill one array per field, sample by sample. The first sample sets the shapes and dtypes."""
    fields = {name: room_for((len(data), *part.shape), part.dtype) for name, part in parts_of(data[0]).items()}
    for row in range(len(data)):
        parts = parts_of(data[row])
        if parts.keys() != fields.keys():
            raise DataMalformed(
                f"sample {row} has the fields {', '.join(parts)}, but the first sample has {', '.join(fields)}"
            )
        for name, array in fields.items():
            part = parts[name]
            if part.shape != array.shape[1:]:
                raise DataMalformed(
                    f"{name}[{row}] has shape {list(part.shape)}, but the first sample has {list(array.shape[1:])}: "
                    "all samples need the same shape (pad sequences, resize images)"
                )
            if not np.can_cast(part.dtype, array.dtype, "same_kind"):
                raise DataMalformed(
                    f"{name}[{row}] is {part.dtype}, but the first sample is {array.dtype}: use one dtype"
                )
            array[row] = part
    return fields
