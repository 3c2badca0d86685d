"""Full checkpoint files for programs of release 0.1.0, which cannot read partial ones.

If such a program could work on a task, its proof names a manifest of full files. These are not stored: their roots are
computed, and a file is assembled on request. In place of a URL, that manifest names a second one, of the partial files
(`solvent.ml.training.proof.PARTIAL_PREFIX`), which is all that newer programs read. Frozen tensors come first in a full
file, so they are hashed only once.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain
from pathlib import Path

from solvent.machine.atomic_files import write_pieces
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere, Find, is_partial, split_listing
from solvent.ml.training.checkpoints.store import Manifest, checkpoint_name
from solvent.ml.training.hashing import tensor_content
from solvent.ml.training.proof import PARTIAL_PREFIX, Blobs
from solvent.ml.training.tensor_files import FILE_ORDER, encode_header, read_file, view_tensors
from solvent.ml.training.tensors import Layout, Tensors, layout_of
from solvent.runtime.codec import replace
from solvent.runtime.commitments import CHUNK_BYTES, chunk_leaves, tensor_bytes
from solvent.runtime.trees import root_of_joined

REMEMBERED = 4
"""The number of models whose frozen-weight hashes are cached, at 8 MB per GB."""
_BEGINNINGS: dict[tuple[bytes, ...], tuple[bytes, bytes]] = {}
"""Header and roots of the frozen tensors -> the leaves of the whole chunks that these fill, and the bytes after."""


class WholeFile:
    """The full form of a partial checkpoint file."""

    def __init__(self, lean: Path, find: Find) -> None:
        self._own, left_out = split_listing(view_tensors(read_file(lean)))
        self._frozen, self._find = _in_order(left_out), find
        own = dict(sorted(layout_of(self._own).items(), key=lambda item: FILE_ORDER.index(item[1][0])))
        layout: Layout = {entry.name: (entry.dtype, entry.shape) for entry in self._frozen} | own
        self._order, self._header = list(own), encode_header(layout)
        self.size = len(self._header) + sum(tensor_bytes(*kind) for kind in layout.values())

    def compute_root(self) -> bytes:
        """Compute the full file's blob root."""
        key = (self._header, *(entry.root for entry in self._frozen))
        beginning = _BEGINNINGS.get(key) or _hash_chunks(b"", b"", self._beginning())
        _BEGINNINGS[key] = beginning
        for old in list(_BEGINNINGS)[:-REMEMBERED]:
            _BEGINNINGS.pop(old, None)
        leaves, rest = _hash_chunks(*beginning, self._end())
        return root_of_joined(leaves + chunk_leaves(rest) if rest else leaves)

    def write(self, path: Path) -> None:
        """Assemble the full file at ``path``."""
        write_pieces(path, chain(self._beginning(), self._end()))

    def _beginning(self) -> Iterator[bytes]:
        yield self._header
        frozen_tensors: Tensors = self._find(self._frozen)
        yield from (tensor_content(frozen_tensors[entry.name]) for entry in self._frozen)

    def _end(self) -> Iterator[bytes]:
        return (tensor_content(self._own[name]) for name in self._order)


def _in_order(left_out: Sequence[Elsewhere]) -> list[Elsewhere]:
    return sorted(left_out, key=lambda entry: (FILE_ORDER.index(entry.dtype), entry.name))


def _hash_chunks(leaves: bytes, rest: bytes, pieces: Iterator[bytes]) -> tuple[bytes, bytes]:
    """Continue hashing from the ``leaves`` of whole chunks and the bytes after them, through more pieces."""
    hashes = [leaves]
    for piece in pieces:
        content = rest + piece
        whole = len(content) - len(content) % CHUNK_BYTES
        hashes.append(chunk_leaves(memoryview(content)[:whole]) if whole else b"")
        rest = content[whole:]
    return b"".join(hashes), rest


def list_whole(lean: Manifest, root: bytes, folder: Path, find: Find) -> Manifest:
    """Build the manifest of full files for the manifest ``lean`` with this ``root``, whose files are in ``folder``."""
    states = []
    for state in lean.states:
        path = folder / checkpoint_name(state.step, state.root)
        whole = WholeFile(path, find) if is_partial(path) else None
        states.append(replace(state, blob=whole.compute_root(), size=whole.size) if whole else state)
    return Manifest(lean.task, tuple(states), PARTIAL_PREFIX + root.hex())


def put_whole(blobs: Blobs, secret_key: bytes, lean: Path, find: Find, root: bytes) -> int:
    """Store the full form, with this ``root``, of a partial checkpoint. Returns its size in bytes."""
    whole, path = WholeFile(lean, find), lean.with_name(f".{root.hex()}.whole")
    try:
        whole.write(path)
        blobs.put_blob(path, secret_key, root)
    finally:
        path.unlink(missing_ok=True)
    return whole.size
