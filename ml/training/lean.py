"""State files that leave out what their readers have already, such as frozen weights.

A *lean* file is safetensors like any other state file. In place of some tensors it has a *listing*, which says of each
what its root is and in which blob it lies: one that the task's submitter has stored with its start. A state's root does
not depend on that, so that proofs, demands and disputes know nothing of it. For release 0.1.0 there is
`solvent.ml.training.whole`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import numpy as np
import safetensors

from solvent.ml.training.artifacts import (
    DTYPES,
    HEADER_ALLOWANCE,
    ArtifactError,
    CheckpointStore,
    Layout,
    Tensors,
    check_state,
    hash_tensors,
    parse_tensors,
    require_layout,
)
from solvent.ml.training.known import note_root
from solvent.runtime.codec import U63, Hash, Record, decode, encode
from solvent.runtime.commitments import element_count, tensor_bytes, tensor_root
from solvent.runtime.errors import CodecError

LISTING = "\u00a7elsewhere"
"""The tensor of a file that holds its listing. No program can have one of that name, which is not ASCII."""


class Elsewhere(Record):
    """A tensor that lies in a ``blob`` of ``size`` bytes, from ``offset`` on; after that was opened with ``key``, if
    there is one."""

    name: str
    dtype: str
    shape: tuple[U63, ...]
    root: Hash
    blob: Hash
    size: U63
    offset: U63
    key: bytes


class Listing(Record):
    """What a file leaves out."""

    tensors: tuple[Elsewhere, ...]


Find = Callable[[Sequence[Elsewhere]], Tensors]
"""Gives tensors that lie elsewhere, by name, each checked against its root."""


def find_nothing(wanted: Sequence[Elsewhere]) -> Tensors:
    """For who expects whole files. Raises `ArtifactError`."""
    raise ArtifactError(f"the file leaves out {len(wanted)} tensors, such as {wanted[0].name!r}, which nobody has here")


def pack_listing(left_out: Sequence[Elsewhere]) -> Tensors:
    """What stands in a file for the tensors that it leaves out."""
    return {LISTING: np.frombuffer(encode(Listing(tuple(left_out))), np.uint8)} if left_out else {}


def split_listing(stored: Tensors) -> tuple[Tensors, tuple[Elsewhere, ...]]:
    """The tensors that a file has, and those that it leaves out. Raises `ArtifactError`."""
    if LISTING not in stored:
        return stored, ()
    try:
        listing: Listing = decode(stored[LISTING].tobytes(), Listing, HEADER_ALLOWANCE)
    except CodecError as error:
        raise ArtifactError(f"the file does not say which tensors it leaves out: {error}") from None
    return {name: array for name, array in stored.items() if name != LISTING}, listing.tensors


def read_state(data: bytes, find: Find, layout: Layout | None = None) -> Tensors:
    """All tensors of a state file, whole or lean, sorted by name. They must be those of ``layout``, where that is
    known. Raises `ArtifactError`, and what ``find`` does."""
    own, left_out = split_listing(parse_tensors(data))
    state = dict(sorted((own | find(left_out)).items())) if left_out else own
    return state if layout is None else require_layout(state, layout)


def cut_tensor(content: bytes, one: Elsewhere, is_checked: bool = False) -> np.ndarray:
    """A tensor out of the plain ``content`` of its blob, read only. It is hashed, unless it ``is_checked`` already.
    Raises `ArtifactError`."""
    if one.dtype not in DTYPES:
        raise ArtifactError(f"tensor {one.name!r} is of {one.dtype!r}; tensors are of {', '.join(DTYPES)}")
    size = tensor_bytes(one.dtype, one.shape)
    part = memoryview(content)[one.offset : one.offset + size]
    if len(part) != size or not (is_checked or tensor_root(part) == one.root):
        raise ArtifactError(f"blob {one.blob.hex()} does not hold tensor {one.name!r}, of root {one.root.hex()}")
    flat = np.frombuffer(part, DTYPES[one.dtype], element_count(one.shape))
    return note_root(np.require(flat, requirements="A").reshape(one.shape), one.root)


def note_roots(state: Mapping[str, np.ndarray]) -> Tensors:
    """The tensors, read only from now on, so that each is hashed once at most."""
    return {name: note_root(state[name], root) for name, root in hash_tensors(state).items()}


class LeanStore(CheckpointStore):
    """Checkpoints of which some may be lean. Mutable."""

    def __init__(self, folder: Path, layout: Layout, find: Find) -> None:
        super().__init__(folder, layout)
        self._find = find

    def load(self, step: int, root: bytes) -> Tensors:
        """One checkpoint, checked against its root."""
        if not is_lean(self.path(step, root)):
            return super().load(step, root)
        return check_state(read_state(self.read(step, root), self._find, self.layout), root)


def is_lean(path: Path) -> bool:
    """Whether a state file leaves something out."""
    try:
        with safetensors.safe_open(path, framework="np") as file:
            return LISTING in set(file.keys())
    except (safetensors.SafetensorError, OSError, ValueError):
        return False  # whoever reads it says what is wrong
