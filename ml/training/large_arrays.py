"""Arrays that may be larger than memory, and so are backed by temporary files."""

from __future__ import annotations

import mmap
import tempfile
import threading
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from typing import Any

import numpy as np

from solvent.runtime.commitments import element_count
from solvent.runtime.vm.schedule import ALIGNMENT

LARGE = 256 * 1024 * 1024
"""The size in bytes from which an array is backed by a file."""
RESIDENT_BYTES = 32 * 1024 * 1024
"""About how much of a mapped file a reader takes into its process before it pages that out."""
FAULT_BYTES = 2 * 1024 * 1024
"""The most that Linux maps for reading one byte of a file, with pages of 4 KiB."""
MAPPED_PAGES_COUNT = threading.Event()
"""Set in a process whose memory limit counts mapped pages, as Dask's does. Elsewhere the kernel reclaims them when it
must, and paging out every batch would only slow training down."""


class _TemporaryMapping(mmap.mmap):
    """A shared mapping of a temporary file, which keeps what was written to a page that is dropped."""


def allocate_array(shape: tuple[int, ...], dtype: np.typing.DTypeLike) -> np.ndarray:
    """Allocate an array to be filled. A large one is backed by a temporary file, which is deleted with it."""
    size = element_count(shape) * np.dtype(dtype).itemsize
    if size < LARGE:
        return np.empty(shape, dtype)
    with tempfile.TemporaryFile(prefix="solvent-") as file:
        file.truncate(size)
        return np.frombuffer(_TemporaryMapping(file.fileno(), size), dtype).reshape(shape)


def page_out(array: np.ndarray | memoryview) -> None:
    """Drop the pages of a read-only mapped file, or of `allocate_array`'s, from this process until they are read."""
    owner = _find_owner(array)
    mapping = owner if isinstance(owner, _TemporaryMapping) else find_read_only_mapping(array)
    if mapping is not None and hasattr(mmap, "MADV_DONTNEED"):
        mapping.madvise(mmap.MADV_DONTNEED)


def read_ahead(arrays: Iterable[np.ndarray], memory: int) -> None:
    """If mapped arrays exceed the ``memory``, so that each step reads them from disk, have the kernel read ahead."""
    mapped = [(array.nbytes, mapping) for array in arrays if (mapping := find_read_only_mapping(array)) is not None]
    if sum(size for size, _ in mapped) > memory and hasattr(mmap, "MADV_SEQUENTIAL"):
        for _, mapping in mapped:
            mapping.madvise(mmap.MADV_SEQUENTIAL)


def find_read_only_mapping(array: np.ndarray | memoryview) -> mmap.mmap | None:
    """Return the read-only mapping that an array is a view of, if any."""
    owner = _find_owner(array)
    return owner if isinstance(owner, mmap.mmap) and memoryview(owner).readonly else None


def _find_owner(array: np.ndarray | memoryview) -> object:
    owner: Any = array
    while isinstance(owner, np.ndarray | memoryview):
        owner = owner.base if isinstance(owner, np.ndarray) else owner.obj
    return owner


def read_in_pieces(content: memoryview, unit: int) -> Iterator[memoryview]:
    """Yield bytes in pieces of whole ``unit``s. If they are mapped, each piece is paged out before the next is read."""
    step = max(RESIDENT_BYTES // unit, 1) * unit
    for offset in range(0, len(content), step):
        yield content[offset : offset + step]
        page_out(content)


def take_rows(array: np.ndarray, indices: np.ndarray) -> np.ndarray:
    """Return a copy of some rows. If `MAPPED_PAGES_COUNT`, those of a mapped array are paged out as they are read."""
    if not MAPPED_PAGES_COUNT.is_set() or find_read_only_mapping(array) is None:
        return array.take(indices, axis=0)
    rows = np.empty((len(indices), *array.shape[1:]), array.dtype)
    step = max(RESIDENT_BYTES // (array[:1].nbytes + FAULT_BYTES), 1)
    for first in range(0, len(indices), step):
        rows[first : first + step] = array.take(indices[first : first + step], axis=0)
        page_out(array)
    return rows


class GrowingArray:
    """An array that grows in a temporary file. Mutable; a context manager, after which `whole` stays valid."""

    def __init__(self, dtype: np.dtype[Any]) -> None:
        self.dtype = dtype
        self._file = tempfile.TemporaryFile(prefix="solvent-")  # noqa: SIM115 - __exit__ closes it

    def __enter__(self) -> GrowingArray:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def append(self, numbers: np.ndarray) -> None:
        self._file.write(np.ascontiguousarray(numbers, self.dtype).data)

    def whole(self) -> np.ndarray:
        """Return all values, read-only."""
        self._file.flush()
        if not self._file.tell():
            return np.empty(0, self.dtype)
        return np.frombuffer(mmap.mmap(self._file.fileno(), 0, access=mmap.ACCESS_READ), self.dtype)


def keep_on_disk(arrays: Iterable[tuple[bytes, np.ndarray]]) -> dict[bytes, np.ndarray]:
    """Return equal arrays that the executor can read from a file. Only one at a time is in memory.

    Those that are not mapped, or not aligned, move into one temporary file.
    """
    kept: dict[bytes, np.ndarray] = {}
    moved = {}
    end = 0
    with ExitStack() as stack:
        file = None
        for key, array in arrays:
            if find_read_only_mapping(array) is not None and array.flags.aligned:
                kept[key] = array
                continue
            file = file or stack.enter_context(GrowingArray(np.dtype(np.uint8)))
            moved[key] = slice(end, end + array.nbytes), array.dtype, array.shape
            padding = -array.nbytes % ALIGNMENT
            file.append(array.reshape(-1).view(np.uint8))
            file.append(np.zeros(padding, np.uint8))
            end += array.nbytes + padding
        content = file.whole() if file else np.empty(0, np.uint8)
    return kept | {key: content[span].view(dtype).reshape(shape) for key, (span, dtype, shape) in moved.items()}
