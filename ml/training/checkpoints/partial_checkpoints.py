"""Partial checkpoints: state files that omit what their readers already have, such as frozen weights.

A partial (``lean`` in the code) file is safetensors like any other state file. In place of some tensors it has a
*listing* with each one's root and blob, which the submitter stored with the task's start. The state root is unaffected,
and so are proofs, demands and disputes.
"""

from __future__ import annotations

import mmap
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import numpy as np

from solvent.formats.state_files import LISTING as LISTING
from solvent.formats.state_files import MAX_LISTING_BYTES, Listing
from solvent.formats.state_files import Elsewhere as Elsewhere
from solvent.ml.training.checkpoints.store import CheckpointStore
from solvent.ml.training.hashing import hash_tensors, note_root, require_root
from solvent.ml.training.large_arrays import read_in_pieces
from solvent.ml.training.tensor_files import list_names, read_file, view_tensors
from solvent.ml.training.tensors import DTYPES, ArtifactError, Layout, Tensors, layout_of, require_kinds
from solvent.runtime.codec import decode, encode
from solvent.runtime.commitments import CHUNK_BYTES, chunk_leaves, element_count, state_tree, tensor_bytes
from solvent.runtime.errors import CodecError
from solvent.runtime.trees import root_of_joined
from solvent.runtime.vm.check import MAX_STEP_BYTES
from solvent.runtime.vm.operator_base import MAX_RANK

Find = Callable[[Sequence[Elsewhere]], Tensors]
"""Returns omitted tensors by name, each checked against its root."""


def refuse_omitted(wanted: Sequence[Elsewhere]) -> Tensors:
    """Raise `ArtifactError`: the finder for callers that expect full files."""
    raise ArtifactError(
        f"the file omits {len(wanted)} tensors, such as {wanted[0].name!r}, which are not available locally"
    )


def pack_listing(left_out: Sequence[Elsewhere]) -> Tensors:
    """Encode the listing that replaces a file's omitted tensors."""
    return {LISTING: np.frombuffer(encode(Listing(tuple(left_out))), np.uint8)} if left_out else {}


def is_worth_listing(entry: Elsewhere) -> bool:
    """Return whether omitting a tensor makes the file smaller. Readers reject files above the limit of a full one."""
    return len(encode(entry)) < tensor_bytes(entry.dtype, entry.shape)


def split_listing(stored: Tensors) -> tuple[Tensors, tuple[Elsewhere, ...]]:
    """Return the tensors that a file has, and those that it leaves out; no name comes twice. Raises `ArtifactError`."""
    if LISTING not in stored:
        return stored, ()
    try:
        listing: Listing = decode(stored[LISTING].tobytes(), Listing, MAX_LISTING_BYTES)
    except CodecError as error:
        raise ArtifactError(f"the file's list of omitted tensors is invalid: {error}") from None
    names = set(stored)
    for entry in listing.tensors:
        if entry.name in names:
            raise ArtifactError(f"the file has tensor {entry.name!r} twice")
        names.add(entry.name)
        is_possible = entry.dtype in DTYPES and len(entry.shape) <= MAX_RANK
        if not is_possible or element_count([size or 1 for size in entry.shape]) > MAX_STEP_BYTES:
            raise ArtifactError(f"the file lists tensor {entry.name!r} with an invalid dtype or shape")
    return {name: array for name, array in stored.items() if name != LISTING}, listing.tensors


def read_hashed(
    data: bytes | memoryview, root: bytes, find: Find, layout: Layout | None
) -> tuple[Tensors, dict[str, bytes]]:
    """Read all tensors of a full or partial file, sorted by name, with their roots. Its own are views of ``data``.

    ``find`` is called only after the file is checked against ``root`` and, if given, ``layout``. Raises
    `ArtifactError`, and what ``find`` raises.
    """
    own, left_out = split_listing(view_tensors(data))
    kinds = layout_of(own) | {entry.name: (entry.dtype, entry.shape) for entry in left_out}
    if layout is not None:
        require_kinds(kinds, layout)
    roots = hash_tensors(own) | {entry.name: entry.root for entry in left_out}
    require_root(state_tree((name, *kinds[name], roots[name]) for name in sorted(kinds)).root, root)
    return dict(sorted((own | find(left_out)).items())) if left_out else own, roots


def read_state(data: bytes | memoryview, root: bytes, find: Find, layout: Layout) -> Tensors:
    """Read a state as `read_hashed` does, without the roots."""
    return read_hashed(data, root, find, layout)[0]


def cut_tensor(content: bytes | bytearray | mmap.mmap, entry: Elsewhere, is_checked: bool = False) -> np.ndarray:
    """Slice a read-only tensor from its blob's plain ``content``.

    Its root is checked unless ``is_checked``. Raises `ArtifactError`.
    """
    size = tensor_bytes(entry.dtype, entry.shape)
    stored = memoryview(content)[entry.offset : entry.offset + size]
    if len(stored) != size or not (is_checked or _hash_in_pieces(stored) == entry.root):
        raise ArtifactError(f"blob {entry.blob.hex()} does not hold tensor {entry.name!r} with root {entry.root.hex()}")
    flat = np.frombuffer(stored, DTYPES[entry.dtype], element_count(entry.shape))
    return note_root(np.require(flat, requirements="A").reshape(entry.shape), entry.root)


def _hash_in_pieces(content: memoryview) -> bytes:
    """Compute a tensor's root without holding all pages of its mapped file at once."""
    leaves = b"".join(chunk_leaves(piece) for piece in read_in_pieces(content, CHUNK_BYTES))
    return root_of_joined(leaves or chunk_leaves(b""))


def note_roots(state: Mapping[str, np.ndarray]) -> Tensors:
    """Cache the tensors' roots and make them read-only, so that each is hashed at most once."""
    return {name: note_root(state[name], root) for name, root in hash_tensors(state).items()}


class PartialCheckpointStore(CheckpointStore):
    """A checkpoint store whose files may be partial. Mutable."""

    def __init__(self, folder: Path, layout: Layout, find: Find) -> None:
        super().__init__(folder, layout)
        self._find = find

    def load(self, step: int, root: bytes) -> Tensors:
        """One checkpoint, checked against its root."""
        if not is_partial(self.path(step, root)):
            return super().load(step, root)
        return read_state(read_file(self.path(step, root)), root, self._find, self.layout)


def is_partial(path: Path) -> bool:
    """Return whether a state file omits tensors."""
    try:
        return LISTING in list_names(path)
    except ArtifactError:
        return False  # whoever reads it says what is wrong
