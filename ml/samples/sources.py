"""The forms of ``DATA``: a path, arrays by field, tensors, PyTorch datasets, or a function that returns one.

Each becomes a (train, test) pair of `solvent.ml.training.datasets.data.Dataset`.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch.utils.data import DataLoader, default_collate
from torch.utils.data import Dataset as TorchDataset

from solvent.ml.samples import hugging_face, tables
from solvent.ml.samples.hugging_face import is_hugging_face, is_stored
from solvent.ml.samples.padded_splits import pad_splits
from solvent.ml.samples.paths import load_pair, load_path
from solvent.ml.samples.sample_fields import PASS_BATCHES, as_array, build_fields, field_names
from solvent.ml.samples.torch_data import has_fixed_samples, read_samples
from solvent.ml.training.datasets.data import DataMalformed, Dataset
from solvent.runtime.errors import SolventError


class TaskFileError(SolventError):
    """The task file or its settings are invalid; the message says why."""


def load_data(source: Any, beside: Path, target: str | None = None) -> tuple[Dataset, Dataset]:
    """Load (train, test) from a task file's ``DATA``.

    Paths are relative to ``beside``. ``target`` names the column of a table to predict.
    """
    source = _as_columns(call_source(source))
    if isinstance(source, str | Path):
        return load_path(source, beside, target)
    if isinstance(source, tuple) and len(source) == 2 and all(isinstance(item, str | Path) for item in source):
        return load_pair(*source, beside, target)
    if not _is_whole(source) and not _is_pair(source):
        kind = type(source).__name__
        raise TaskFileError(
            f'DATA is {kind}; use "mnist", a path, a dict of arrays, a torch Dataset, a DataLoader, or a pair '
            f"(train, test). If it gives batches, collect them in a list, and {PASS_BATCHES}"
        )
    train, test = _split(source, target)
    if is_stored(train) and (test is None or is_stored(test)):
        return require_same_fields(*hugging_face.read_splits(train, test, target))
    if tables.is_frame(train) and not is_hugging_face(train):
        held_out = None if test is None else tables.frame_columns(test, target)
        return require_same_fields(*tables.build_splits(tables.frame_columns(train, target), held_out, target))
    if isinstance(test, DataLoader) and test.collate_fn is not default_collate and not has_fixed_samples(test):
        train, test = pad_splits(train, test)  # the held-out samples may be padded to several lengths
    lacks_test = test is None or (isinstance(test, Mapping) and not test)
    return require_same_fields(as_dataset(train), None if lacks_test else as_dataset(test))


def _as_pair(source: Any) -> Any:
    """Normalise other forms to (train, test).

    Of three datasets, the last is unused. The four arrays of ``train_test_split`` may come in either order. A single
    array is one field.
    """
    if isinstance(source, np.ndarray | torch.Tensor):
        return (source,)
    if not isinstance(source, tuple | list):
        return source
    if len(source) == 3 and all(isinstance(item, TorchDataset | DataLoader) for item in source):
        return tuple(source[:2])
    if len(source) == 4 and all(_is_array(item) and np.ndim(item) for item in source):
        first, second, third, fourth = map(len, source)
        if first == third != second == fourth:
            return tuple(source[::2]), tuple(source[1::2])
        if first == second != third == fourth:
            return tuple(source[:2]), tuple(source[2:])
    return source


def _as_columns(source: Any) -> Any:
    """Return inputs and targets as a tuple of arrays, if they could be mistaken for (train, test) or two samples."""
    if not isinstance(source, tuple | list) or len(source) != 2:
        return source
    first, second = source
    if tables.is_frame(first) and tables.is_frame(second):
        are_columns = tables.frame_columns(first).keys().isdisjoint(tables.frame_columns(second))
    elif isinstance(second, list):
        are_columns = bool(second) and isinstance(second[0], int | float) and isinstance(source, tuple)
    else:
        are_columns = isinstance(source, list) and _is_array(first) and _is_array(second)
    return (as_array(first), as_array(second)) if are_columns else source


def call_source(source: Any) -> Any:
    """Call ``source`` if it is a function, else return it. Raises `DataMalformed` for a graph."""
    if hasattr(source, "edge_index") or hasattr(type(source), "edge_index_dict"):  # PyTorch Geometric's are callable
        raise DataMalformed(
            f"the data is one graph, a {type(source).__name__}, but Solvent takes rows of tensors. Pass the graph as "
            'one row, such as {"x": data.x[None], "edge_index": data.edge_index[None], "labels": data.y[None]}, and '
            "let forward() and the loss take [0] of each"
        )
    return _as_pair(source() if callable(source) and not isinstance(source, TorchDataset) else source)


def split_source(source: Any) -> tuple[Any, Any]:
    """Return the training and the test data as they were given; the latter is None if there is none."""
    return _split(_as_pair(source))


def find_batch_size(source: Any, samples: int) -> int | None:
    """Return the batch size of a `DataLoader`, or of the first in a (train, test) pair, over so many ``samples``."""
    loader, _ = split_source(source)
    if not isinstance(loader, DataLoader) or loader.batch_size is None:
        return None
    return loader.batch_size if loader.drop_last else min(loader.batch_size, samples)


def as_dataset(fields: Any) -> Dataset:
    """Convert a mapping of arrays or tensors, a tuple of them, or a PyTorch dataset."""
    if isinstance(fields, Dataset):
        return fields
    of_torch = isinstance(fields, TorchDataset | DataLoader)
    if of_torch or isinstance(fields, list) or is_hugging_face(fields):
        fields = read_samples(fields)
    elif isinstance(fields, tuple):
        fields = dict(zip(field_names(len(fields)), fields, strict=True))
    if not isinstance(fields, Mapping) or not fields:
        raise TaskFileError(f"expected a mapping from field names to arrays, got {type(fields).__name__}")
    return build_fields(fields, of_torch)


def _is_array(value: Any) -> bool:
    return isinstance(value, np.ndarray | torch.Tensor) or hasattr(value, "__array__")


def _is_whole(value: Any) -> bool:
    """Return whether a value could be a whole dataset."""
    if isinstance(value, tuple):
        return len(value) > 0 and all(map(_is_array, value))
    kinds = (Dataset, TorchDataset, DataLoader, Mapping, list)
    return isinstance(value, kinds) or tables.is_frame(value) or is_hugging_face(value)


def _is_pair(value: Any) -> bool:
    if not isinstance(value, tuple | list) or len(value) != 2 or not _is_whole(value[0]):
        return False
    return value[1] is None or _is_whole(value[1])


def _split(source: Any, target: str | None = None) -> tuple[Any, Any]:
    """Return train and test as they were given; test is None if there is none."""
    if _is_pair(source):
        return source[0], source[1]
    if isinstance(source, Mapping) and _has_splits(source):
        return hugging_face.choose_splits(source, target)
    return source, None


def _has_splits(source: Mapping[str, Any]) -> bool:
    """Check that a mapping names splits, not fields."""
    if "train" not in source:
        return is_hugging_face(source)
    train = source["train"]
    return tables.is_frame(train) or not _is_array(train)


def require_same_fields(train: Dataset, test: Dataset | None) -> tuple[Dataset, Dataset]:
    """Check that both splits have the same fields. A missing test set becomes an empty one."""
    if test is None or not len(test):
        return train, Dataset({name: array[:0] for name, array in train.fields.items()})
    if train.fields.keys() == test.fields.keys():
        test = Dataset({name: test.fields[name] for name in train.fields})
    if train.layout != test.layout:
        mine, others = (
            ", ".join(f"{field.name} {field.dtype}{list(field.shape)}" for field in split.layout)
            for split in (train, test)
        )
        raise DataMalformed(
            f"the training samples have {mine}, but the test samples have {others}; give both the same fields"
        )
    return train, test
