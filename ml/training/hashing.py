"""Merkle roots of tensors and of training states.

A root that `note_root` has cached belongs to that very array, which becomes read-only. Copies and views have none.
"""

from __future__ import annotations

import weakref
from collections.abc import Collection, Mapping

import numpy as np

from solvent.ml.training.tensors import ArtifactError, Tensors, dtype_name
from solvent.ml.training.uncached_files import find_written_root, read_uncached
from solvent.runtime.commitments import state_tree, tensor_root

_ROOTS: dict[int, bytes] = {}
"""Cached roots by array identity, for as long as the arrays live."""


def note_root(array: np.ndarray, root: bytes) -> np.ndarray:
    """Cache an array's root, which the caller has checked, and make the array read-only."""
    if id(array) not in _ROOTS:
        array.flags.writeable = False
        _ROOTS[id(array)] = root
        weakref.finalize(array, _ROOTS.pop, id(array))
    return array


def get_root(array: np.ndarray) -> bytes | None:
    """Return an array's cached root, if any."""
    return _ROOTS.get(id(array))


def tensor_content(array: np.ndarray) -> bytes:
    """Return the little-endian, C-ordered bytes that a tensor's root commits to."""
    return np.ascontiguousarray(array).astype(array.dtype.newbyteorder("<"), copy=False).tobytes()


def compute_state_root(state: Mapping[str, np.ndarray]) -> bytes:
    """Return the root of a training state (``solvent.runtime.commitments``: sorted by name)."""
    return join_roots(state, hash_tensors(state))


def hash_tensors(state: Mapping[str, np.ndarray]) -> dict[str, bytes]:
    """Return the root of every tensor, computed unless it is known. Raises `ArtifactError` for a changed file."""
    return {name: get_root(array) or find_written_root(array) or _hash_tensor(array) for name, array in state.items()}


def _hash_tensor(array: np.ndarray) -> bytes:
    copy = read_uncached(array)
    return tensor_root(view_content(array if copy is None else copy))


def list_roots(state: Mapping[str, np.ndarray]) -> tuple[bytes, ...]:
    """Return the tensors' roots sorted by name, as chain calls expect them."""
    return tuple(root for _, root in sorted(hash_tensors(state).items()))


def join_roots(state: Mapping[str, np.ndarray], roots: Mapping[str, bytes]) -> bytes:
    """Return the root of a state whose tensors have been hashed."""
    return state_tree(
        (name, dtype_name(array), tuple(array.shape), roots[name]) for name, array in sorted(state.items())
    ).root


class RootKeeper:
    """Computes the state roots of one training. Mutable: ``untouched`` tensors are hashed only once."""

    def __init__(self, untouched: Collection[str]) -> None:
        self._untouched = untouched
        self._known: dict[str, bytes] = {}

    def root_of(self, state: Mapping[str, np.ndarray]) -> bytes:
        """Return the root of the next state."""
        new = hash_tensors({name: array for name, array in state.items() if name not in self._known})
        self._known |= {name: new[name] for name in self._untouched if name in new}
        return join_roots(state, self._known | new)


def view_content(array: np.ndarray) -> memoryview:
    """Return `tensor_content`, without a copy if the array already has that layout."""
    ordered = np.ascontiguousarray(array)
    return ordered.astype(ordered.dtype.newbyteorder("<"), copy=False).reshape(-1).view("u1").data


def check_state(state: Tensors, root: bytes) -> Tensors:
    """Return the state if it has this root. Raises `ArtifactError` otherwise."""
    require_root(compute_state_root(state), root)
    return state


def require_root(actual: bytes, root: bytes) -> None:
    """Raise `ArtifactError` unless a file's state root ``actual`` equals ``root``."""
    if actual != root:
        raise ArtifactError(f"the file holds state {actual.hex()}, expected {root.hex()}: ask another holder for it")
