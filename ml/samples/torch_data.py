"""Reading PyTorch data as fixed samples: a ``Dataset``, a ``DataLoader``, or a list of tuples or mappings.

Every sample is read once and stored. Training data for which that is not enough is recorded instead
(`solvent.ml.samples.loaders`).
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
    Subset,
    SubsetRandomSampler,
    TensorDataset,
    default_collate,
)

from solvent.ml.samples.collating import Collated
from solvent.ml.samples.hugging_face import is_stored, read_fields
from solvent.ml.samples.recording import seeded
from solvent.ml.samples.sample_fields import PASS_BATCHES, Array, as_array, field_names, fields_of, is_like_batch
from solvent.ml.training.datasets.errors import DataMalformed
from solvent.ml.training.large_arrays import allocate_array

READ_AGAIN, READINGS, PATIENCE = 16, 40, 2.0
"""The samples, repeats and time limit in seconds of the check for random augmentation, which may be rare."""


def read_samples(data: Any) -> dict[str, Array]:
    """Read all samples of a dataset, loader, list or ``datasets.Dataset`` as fields. Raises `DataMalformed`."""
    if isinstance(data, DataLoader):
        return read_samples(unwrap_loader(data))
    if isinstance(data, IterableDataset):
        return _read_each(list(data))
    if is_stored(data):
        return read_fields(data)
    if is_tensors(data):
        return dict(zip(field_names(len(data.tensors)), map(as_array, data.tensors), strict=True))
    return _read_each(data)


def is_tensors(data: Any) -> bool:
    """Return whether a dataset only indexes tensors, and has all their rows."""
    if not isinstance(data, TensorDataset):
        return False
    return type(data).__getitem__ is TensorDataset.__getitem__ and type(data).__len__ is TensorDataset.__len__


def unwrap_loader(loader: DataLoader[Any]) -> Any:
    """Return the samples of a loader, each as it is in a batch of its own."""
    samples = loader.dataset
    if type(loader.sampler) is SubsetRandomSampler:
        samples = Subset(samples, [int(row) for row in loader.sampler.indices])
    return samples if loader.collate_fn is default_collate else Collated(samples, loader.collate_fn)


def is_plain_shuffle(loader: DataLoader[Any]) -> bool:
    """Return whether a loader takes each sample once in an epoch, in a random order."""
    sampler: Any = loader.sampler
    if type(loader).__iter__ is not DataLoader.__iter__ or loader.batch_size is None:
        return False
    if type(sampler) is RandomSampler:
        return not sampler.replacement and len(sampler) == len(loader.dataset)  # type: ignore[arg-type]
    return type(sampler) is SubsetRandomSampler


def has_fixed_samples(data: Any) -> bool:
    """Return whether the samples of a dataset or a loader have one shape, and a few are the same in every batch."""
    samples = unwrap_loader(data) if isinstance(data, DataLoader) else data
    if is_stored(samples) or is_tensors(samples) or not hasattr(samples, "__len__") or not len(samples):
        return True
    rows = sorted({place * (len(samples) - 1) // (READ_AGAIN - 1) for place in range(READ_AGAIN)})  # from all parts
    with seeded(0):
        if not isinstance(samples, Collated):
            is_single = isinstance(data, DataLoader) and data.batch_size == 1  # its samples need not stack
            return is_repeatable(samples, rows) and (not is_single or _has_one_shape(samples))
        try:
            return is_repeatable(samples, rows) and _has_one_shape(samples) and not _mixes(samples, rows)
        except Exception:
            return False


def is_repeatable(data: Any, rows: list[int]) -> bool:
    """Return whether some rows are the same in many readings."""
    until = monotonic() + PATIENCE
    first = {row: deepcopy(fields_of(data[row])) for row in rows}  # a reading may change them in place
    for reading in range(READINGS):
        if reading and monotonic() > until:
            break
        for row, sample in first.items():
            again = fields_of(data[row])
            if any(
                array.shape != again[name].shape or array.tobytes() != again[name].tobytes()
                for name, array in sample.items()
            ):
                return False
    return True


def _has_one_shape(data: Any) -> bool:
    shapes = ({name: array.shape for name, array in fields_of(data[row]).items()} for row in range(len(data)))
    first = next(shapes)
    return all(shape == first for shape in shapes)


def _mixes(data: Collated, rows: list[int]) -> bool:
    """Return whether a collated sample depends on the others in its batch, at least sometimes."""
    alone, until = [data[row] for row in rows], monotonic() + PATIENCE
    for reading in range(READINGS):
        if reading and monotonic() > until:
            break
        for name, together in data.batch(rows).items():
            if together.dtype.kind in "biuf" and not is_near(together, np.stack([sample[name] for sample in alone])):
                return True
    return False


def is_near(first: Array, other: Array) -> bool:
    """Return whether two arrays differ at most by rounding."""
    return first.shape == other.shape and np.allclose(first, other, rtol=1e-4, atol=1e-5, equal_nan=True)


def _read_each(data: Any) -> dict[str, Array]:
    """Fill one array per field, sample by sample. The first sample sets the shapes and dtypes."""
    if not hasattr(data, "__len__") or not len(data):
        raise DataMalformed(f"{type(data).__name__} has no samples, or no length: define __len__")
    fields = {
        name: allocate_array((len(data), *value.shape), value.dtype) for name, value in fields_of(data[0]).items()
    }
    for row in range(len(data)):
        sample = fields_of(data[row])
        if sample.keys() != fields.keys():
            raise DataMalformed(
                f"sample {row} has the fields {', '.join(sample)}, but the first sample has {', '.join(fields)}"
            )
        for name, array in fields.items():
            value = sample[name]
            if value.shape != array.shape[1:]:
                hint = f". If the items are batches, {PASS_BATCHES}" if is_like_batch(data[0]) else ""
                raise DataMalformed(
                    f"{name}[{row}] has shape {list(value.shape)}, but the first sample has {list(array.shape[1:])}: "
                    f"all samples need the same shape (pad sequences, resize images){hint}"
                )
            if not np.can_cast(value.dtype, array.dtype, "same_kind"):
                raise DataMalformed(
                    f"{name}[{row}] is {value.dtype}, but the first sample is {array.dtype}: use one dtype"
                )
            array[row] = value
    return fields
