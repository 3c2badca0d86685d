"""Memory-mapped files whose tensors are hashed and copied without the page cache.

Filling the cache with a large file takes several times the CPU time of reading it twice from the disk. The arrays of
such a file are ordinary mapped ones, so any other use of them works too, and goes through the cache.
"""

from __future__ import annotations

import errno
import mmap
import os
import weakref
from collections.abc import Mapping
from pathlib import Path

import numpy as np

from solvent.ml.training.large_arrays import find_read_only_mapping
from solvent.ml.training.tensors import ArtifactError

BLOCK_BYTES = 4096
"""Direct I/O needs offsets, sizes and addresses that are multiples of the disk's block, which is seldom larger."""
_TENSOR_ALIGNMENT = 64
"""The addresses of the tensors that PyTorch allocates are multiples of this."""


class _UncachedMapping(mmap.mmap):
    """The mapping of a file that stays open, for direct I/O if the system has that."""

    path: Path
    descriptor: int
    version: tuple[int, int]
    """The file's `_read_version` when it was mapped."""
    roots: Mapping[range, bytes]

    def locate(self, array: np.ndarray) -> range:
        """Return the range of the file's bytes that a contiguous view has."""
        offset = array.ctypes.data - np.frombuffer(self, np.uint8).ctypes.data
        return range(offset, offset + array.nbytes)

    def has_changed(self) -> bool:
        """Return whether the file was written after it was mapped."""
        return _read_version(self.descriptor) != self.version


def map_uncached(path: Path, roots: Mapping[range, bytes] | None = None) -> memoryview:
    """Memory-map a file read-only, for `read_uncached`. Raises `OSError`.

    :param roots: those of the ranges of bytes that the caller has just hashed and written, for `find_written_root`.
    """
    if not path.stat().st_size:  # which cannot be mapped
        return memoryview(b"")
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECT)
    except (AttributeError, OSError):  # macOS, Windows and some file systems have no direct I/O
        descriptor = os.open(path, os.O_RDONLY)
    try:
        mapping = _UncachedMapping(descriptor, 0, access=mmap.ACCESS_READ)
    except BaseException:
        os.close(descriptor)
        raise
    weakref.finalize(mapping, os.close, descriptor)
    mapping.path = path
    mapping.descriptor = descriptor
    mapping.version = _read_version(descriptor)
    mapping.roots = roots or {}
    return memoryview(mapping)


def find_written_root(array: np.ndarray) -> bytes | None:
    """Return the root of an array from `map_uncached`, if exactly its bytes were hashed when they were written."""
    mapping = _find_mapping(array)
    if mapping is None or mapping.has_changed() or array.dtype != array.dtype.newbyteorder("<"):
        return None
    return mapping.roots.get(mapping.locate(array))


def read_uncached(array: np.ndarray) -> np.ndarray | None:
    """Return a writable copy of an array from `map_uncached`, read from its file. None if it cannot be read that way.

    :raises ArtifactError: if the disk fails, or the file has changed since it was mapped and hashed.
    """
    mapping = _find_mapping(array)
    if mapping is None or not hasattr(os, "preadv"):
        return None
    try:
        if mapping.has_changed():
            raise OSError("it has changed since it was checked")
        content = _read_range(mapping.descriptor, mapping.locate(array).start, array.nbytes)
    except OSError as error:
        if error.errno == errno.EINVAL:  # as on a disk with larger blocks
            return None
        raise ArtifactError(f"a state in {mapping.path.parent} cannot be read: {error}; run the script again") from None
    return content.view(array.dtype).reshape(array.shape)


def _find_mapping(array: np.ndarray) -> _UncachedMapping | None:
    """Return the mapping from `map_uncached` of which an array is one range of bytes, if any."""
    mapping = find_read_only_mapping(array)
    if isinstance(mapping, _UncachedMapping) and array.size and array.flags.c_contiguous:
        return mapping
    return None


def _read_version(descriptor: int) -> tuple[int, int]:
    """Return a file's size and modification time, which renaming or deleting it does not change."""
    status = os.fstat(descriptor)
    return status.st_size, status.st_mtime_ns


def _read_range(descriptor: int, offset: int, size: int) -> np.ndarray:
    """Return bytes of a file at an aligned address, as PyTorch expects of a tensor. Raises `OSError`."""
    lead = offset % BLOCK_BYTES
    blocks = _allocate_blocks(lead + size)
    done = 0
    while done < lead + size:
        count = os.preadv(descriptor, [blocks[done:].data], offset - lead + done)
        if not count:
            raise OSError("it ends early")
        done += count
    if lead % _TENSOR_ALIGNMENT == 0:
        return blocks[lead : lead + size]
    blocks[:size] = blocks[lead : lead + size]
    return blocks[:size]


def _allocate_blocks(size: int) -> np.ndarray:
    """Return at least ``size`` bytes, as whole blocks at an aligned address."""
    size += -size % BLOCK_BYTES
    memory = np.empty(size + BLOCK_BYTES, np.uint8)
    start = -memory.ctypes.data % BLOCK_BYTES
    return memory[start : start + size]
