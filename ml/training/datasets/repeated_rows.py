"""Samples whose repeated rows are stored once, such as those of a recording of several epochs.

A file then has two tensors for a field: its distinct rows under the field's name, and for each sample the number of its
row, under that name with `INDEX`. The data root is that of all samples, so no task can tell how they were stored.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, cast

import numpy as np
from numpy.lib.mixins import NDArrayOperatorsMixin

from solvent.machine.atomic_files import write_pieces
from solvent.machine.sizes import format_size
from solvent.ml.training.large_arrays import LARGE, allocate_array, page_out
from solvent.ml.training.tensor_files import FILE_ORDER, PIECE_BYTES, encode_header, file_limit, map_file
from solvent.ml.training.tensors import ArtifactError, Layout, Tensors, layout_of, require_layout

INDEX = "/row"


class RepeatedRows(NDArrayOperatorsMixin):
    """A read-only array of samples that is ``rows[index]``. Reading some samples copies only those.

    Each of the ``rows`` must equal a sample.

    It stands in `Tensors` for an array. Any other use of it gets all samples, which may then lie in a temporary file.
    """

    def __init__(self, rows: np.ndarray, index: np.ndarray) -> None:
        self.rows = rows
        self.index = index
        self.dtype = rows.dtype
        self.shape = (len(index), *rows.shape[1:])
        self.ndim = rows.ndim
        self.size = len(index) * rows[:1].size
        self.nbytes = self.size * rows.itemsize

    def __len__(self) -> int:
        return len(self.index)

    def __getitem__(self, key: Any) -> Any:
        samples, *within = key if isinstance(key, tuple) else (key,)
        if samples is Ellipsis or samples is None:
            return np.asarray(self)[key]
        if within and not isinstance(samples, slice):
            return self.rows[self.index[samples], *within]
        rows = self.rows[self.index[samples]]
        return rows[:, *within] if within else rows

    def take(self, indices: np.ndarray, axis: int) -> np.ndarray:
        """Copy some samples."""
        assert axis == 0
        return np.asarray(self.rows[self.index.take(indices)])

    def min(self, axis: int | None = None, **options: Any) -> Any:
        """Do as an array's method."""
        return self._reduce(np.min, axis, options)

    def max(self, axis: int | None = None, **options: Any) -> Any:
        """Do as an array's method."""
        return self._reduce(np.max, axis, options)

    def _reduce(self, extreme: Callable[..., Any], axis: int | None, options: Mapping[str, Any]) -> Any:
        """Over all samples, repetitions do not matter. So only the distinct rows are read, a piece at a time."""
        if axis not in (None, 0) or not self.size:
            return extreme(np.asarray(self), axis, **options)
        found = self.rows[:1]
        for piece in self.list_pieces():
            if len(rows := self.rows[piece]):
                found = extreme([found, extreme(rows, 0, keepdims=True)], 0)
                page_out(self.rows)
        return extreme(found, axis, **options)

    def list_pieces(self) -> list[slice]:
        """Divide the samples into pieces that fit into memory."""
        count = max(PIECE_BYTES // max(self.rows[:1].nbytes, 1), 1)
        return [slice(first, first + count) for first in range(0, len(self), count)]

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> np.ndarray:
        # A stranger's small file can stand for any number of bytes.
        if self.nbytes >= LARGE and self.nbytes > shutil.disk_usage(tempfile.gettempdir()).free // 2:
            raise MemoryError(f"with their repetitions, the samples take {format_size(self.nbytes)}")
        whole = allocate_array(self.shape, dtype or self.dtype)
        for piece in self.list_pieces():
            whole[piece] = self[piece]
        return whole

    def __array_ufunc__(self, ufunc: np.ufunc, method: str, /, *inputs: Any, **options: Any) -> Any:
        arrays = [np.asarray(operand) if isinstance(operand, RepeatedRows) else operand for operand in inputs]
        return getattr(ufunc, method)(*arrays, **options)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_") or not hasattr(np.ndarray, name):
            raise AttributeError(name)
        return getattr(np.asarray(self), name)


def repeat_rows(rows: np.ndarray, index: np.ndarray) -> np.ndarray:
    """Return ``rows[index]``, without the copies."""
    return cast(np.ndarray, RepeatedRows(rows, index))


def list_distinct(samples: np.ndarray | RepeatedRows) -> np.ndarray:
    """Return an array that has each of a field's rows at least once."""
    return samples.rows if isinstance(samples, RepeatedRows) else samples


def split_rows(samples: Mapping[str, np.ndarray | RepeatedRows]) -> Tensors:
    """Return the tensors of a file of these samples."""
    tensors = {name: list_distinct(column) for name, column in samples.items()}
    indices = {name + INDEX: column.index for name, column in samples.items() if isinstance(column, RepeatedRows)}
    assert tensors.keys().isdisjoint(indices)
    return tensors | indices


def with_indices(layout: Layout) -> Layout:
    """Return the most that a file of samples with this layout has."""
    return {name + INDEX: ("u32", shape[:1]) for name, (_, shape) in layout.items()} | dict(layout)


def join_rows(tensors: Tensors, layout: Layout) -> Tensors:
    """Undo `split_rows` for an untrusted file. Raises `ArtifactError` unless the samples have the ``layout``.

    Each row must be that of a sample. The data root covers no other, so a file could hide anything there.
    """
    samples = dict(tensors)
    for name in layout:
        if name + INDEX in layout or name + INDEX not in tensors or name not in tensors:
            continue
        rows = tensors[name]
        index = samples.pop(name + INDEX)
        if index.dtype != np.uint32 or index.ndim != 1 or not rows.ndim or not 0 < len(rows) <= len(index):
            raise ArtifactError(f"tensor {name + INDEX} must be a u32 for each sample, and {name} their distinct rows")
        if index.max() >= len(rows):
            raise ArtifactError(f"tensor {name + INDEX} names row {index.max():,}, but {name} has {len(rows):,} rows")
        is_used = np.zeros(len(rows), np.bool_)
        is_used[index] = True
        if not is_used.all():
            raise ArtifactError(f"row {is_used.argmin():,} of tensor {name} belongs to no sample")
        samples[name] = repeat_rows(rows, index)
    return require_layout(samples, layout)


def map_samples(path: Path, layout: Layout) -> Tensors:
    """Memory-map a file of samples, of either kind. Raises `ArtifactError` unless they have the ``layout``."""
    size = path.stat().st_size
    limit = file_limit(with_indices(layout))
    if size > limit:
        raise ArtifactError(f"the file has {size} bytes, but the expected tensors take at most {limit}")
    return join_rows(map_file(path), layout)


def write_all_samples(path: Path, samples: Tensors) -> None:
    """Write the file that `write_tensors` would for plain arrays, which is the one that a chain's workers read."""
    layout = layout_of(samples)
    order = sorted(layout, key=lambda name: (FILE_ORDER.index(layout[name][0]), name))

    def encode_pieces() -> Iterator[bytes | memoryview]:
        yield encode_header({name: layout[name] for name in order})
        for column in map(samples.__getitem__, order):
            repeated = column if isinstance(column, RepeatedRows) else RepeatedRows(column, np.arange(len(column)))
            for piece in repeated.list_pieces():
                yield repeated[piece].reshape(-1).view(np.uint8).data
                page_out(repeated.rows)

    write_pieces(path, encode_pieces())
