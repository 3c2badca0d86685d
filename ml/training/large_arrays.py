"""Arrays that may be larger than memory, and so are backed by temporary files."""

from __future__ import annotations

import mmap
import tempfile
from typing import Any

import numpy as np

from solvent.runtime.commitments import element_count

LARGE = 256 * 1024 * 1024
"""The size in bytes from which an array is backed by a file."""


def room_for(shape: tuple[int, ...], dtype: np.typing.DTypeLike) -> np.ndarray:
    """Allocate an array to be filled. A large one is backed by a temporary file, which is deleted with it."""
    size = element_count(shape) * np.dtype(dtype).itemsize
    if size < LARGE:
        return np.empty(shape, dtype)
    with tempfile.TemporaryFile(prefix="solvent-") as file:
        file.truncate(size)
        return np.frombuffer(mmap.mmap(file.fileno(), size), dtype).reshape(shape)


def page_out(array: np.ndarray) -> None:
    """Drop the pages of a read-only, memory-mapped file from this process. They come back when they are read."""
    owner: Any = array
    while isinstance(owner, np.ndarray | memoryview):
        owner = owner.base if isinstance(owner, np.ndarray) else owner.obj
    if isinstance(owner, mmap.mmap) and memoryview(owner).readonly:
        owner.madvise(mmap.MADV_DONTNEED)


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
