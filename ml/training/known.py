"""Tensors whose roots are known, so that nobody hashes them again.

A root belongs to the very array, which cannot be written to any more. Copies and views of it have none.
"""

from __future__ import annotations

import weakref

import numpy as np

_ROOTS: dict[int, bytes] = {}
"""By the identity of arrays, for as long as these live."""


def note_root(array: np.ndarray, root: bytes) -> np.ndarray:
    """The array, read only from now on. The caller has checked that this is its root."""
    if id(array) not in _ROOTS:
        array.flags.writeable = False
        _ROOTS[id(array)] = root
        weakref.finalize(array, _ROOTS.pop, id(array))
    return array


def get_root(array: np.ndarray) -> bytes | None:
    """The root of an array, if that was noted."""
    return _ROOTS.get(id(array))
