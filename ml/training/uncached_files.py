"""Memory-mapped files whose tensors are hashed and copied without the page cache.

Filling the cache with a large file takes several times the CPU time of reading it twice from the disk. The arrays of
such a file are ordinary mapped ones, so any other use of them works too, and goes through the cache.
"""

from __future__ import annotations

import mmap
import os
import weakref
from contextlib import suppress
from pathlib import Path

import numpy as np

from solvent.ml.training.large_arrays import find_read_only_mapping

BLOCK_BYTES = 4096
"""Direct I/O needs offsets, sizes and addresses that are multiples of the disk's block, which is seldom larger."""


class _UncachedMapping(mmap.mmap):
    descriptor: int
    """That of the mapped file, opened for direct I/O."""


def map_uncached(path: Path) -> memoryview:
    """Memory-map a file read-only, for `read_uncached`. Raises `OSError`."""
    if not path.stat().st_size:  # which cannot be mapped
        return memoryview(b"")
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECT)
    except (AttributeError, OSError):  # macOS and some file systems have no direct I/O
        with path.open("rb") as file:
            return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
    try:
        mapping = _UncachedMapping(descriptor, 0, access=mmap.ACCESS_READ)
    except BaseException:
        os.close(descriptor)
        raise
    mapping.descriptor = descriptor
    weakref.finalize(mapping, os.close, descriptor)
    return memoryview(mapping)


def read_uncached(array: np.ndarray) -> np.ndarray | None:
    """Return a writable copy of an array, read from its file. None unless it is from `map_uncached`, and that works."""
    mapping = find_read_only_mapping(array)
    if not isinstance(mapping, _UncachedMapping) or not array.size or not array.flags.c_contiguous:
        return None
    offset = array.ctypes.data - np.frombuffer(mapping, np.uint8).ctypes.data
    lead = offset % BLOCK_BYTES
    end = lead + array.nbytes
    blocks = _allocate_blocks(end)
    done = 0
    with suppress(OSError):  # such as for a disk with larger blocks
        while done < end and (count := os.preadv(mapping.descriptor, [blocks[done:].data], offset - lead + done)):
            done += count
    return blocks[lead:end].view(array.dtype).reshape(array.shape) if done >= end else None


def _allocate_blocks(size: int) -> np.ndarray:
    """Return at least ``size`` bytes, as whole blocks at an aligned address."""
    size += -size % BLOCK_BYTES
    memory = np.empty(size + BLOCK_BYTES, np.uint8)
    start = -memory.ctypes.data % BLOCK_BYTES
    return memory[start : start + size]
