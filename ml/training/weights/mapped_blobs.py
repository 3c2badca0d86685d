"""Tensors in files that are named by their roots: memory-mapped, checked once per process, and shared by all jobs."""

from __future__ import annotations

import mmap
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from weakref import WeakValueDictionary

import numpy as np

from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere, cut_tensor
from solvent.ml.training.large_arrays import page_out

REMEMBERED = 2**16
"""Files of which a process remembers that it has checked them."""
MIN_MAPPED_BYTES = 1024 * 1024
"""The size in bytes from which a file is mapped and not read: each mapping holds a file descriptor."""
_LIVE = WeakValueDictionary[tuple[object, ...], np.ndarray]()
"""The tensors that some job uses now."""


def map_blob(path: Path, entry: Elsewhere, is_checked: bool = False) -> np.ndarray:
    """Return the read-only tensor that fills a file. Raises `ArtifactError` or `OSError`.

    :param is_checked: whether the caller has just checked the file against the tensor's root.
    """
    checked, key = checked_in(path), (*_version_of(path), *describe_check(entry))
    if (array := _LIVE.get(key)) is None:
        array = _LIVE[key] = cut_tensor(_read(path), entry, is_checked or describe_check(entry) in checked)
        checked.add(describe_check(entry))
        page_out(array)
    return array


def describe_check(entry: Elsewhere) -> tuple[object, ...]:
    """Return what a check of a tensor in its blob shows."""
    return entry.root, entry.dtype, entry.shape, entry.offset, entry.key


def checked_in(path: Path) -> set[tuple[object, ...]]:
    """Return the checks of a file since it was last written. The caller adds to them."""
    return _remember(*_version_of(path))


def _version_of(path: Path) -> tuple[object, ...]:
    status = path.stat()
    return path, status.st_ino, status.st_size, status.st_ctime_ns


@lru_cache(maxsize=REMEMBERED)
def _remember(*_: object) -> set[tuple[object, ...]]:
    return set()


def _read(path: Path) -> bytes | mmap.mmap:
    with path.open("rb") as file:
        if path.stat().st_size >= MIN_MAPPED_BYTES:
            with suppress(OSError):  # out of descriptors, or a file system that cannot map
                return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
        return file.read()
