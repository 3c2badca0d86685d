"""Rebuilding the two-level manifest that a proof on chain may name.

Solvers up to release 0.7.0 registered a manifest of full checkpoint files for some tasks. In place of a URL it names
the manifest of the partial files (`solvent.formats.state_files.PARTIAL_PREFIX`), which is the one that readers use. A
solver that was updated during such a task must still publish both. The full files are hashed, and never stored.
"""

from __future__ import annotations

from itertools import chain
from pathlib import Path

from solvent.connection.blobs import HASHED_BYTES, root_of_pieces
from solvent.formats.state_files import PARTIAL_PREFIX
from solvent.ml.training.checkpoints.partial_checkpoints import Find, is_partial, split_listing
from solvent.ml.training.checkpoints.store import Manifest, checkpoint_name, encode_manifest
from solvent.ml.training.hashing import view_content
from solvent.ml.training.large_arrays import read_in_pieces
from solvent.ml.training.tensor_files import FILE_ORDER, encode_header, read_file, view_tensors
from solvent.ml.training.tensors import layout_of
from solvent.runtime.codec import replace
from solvent.runtime.commitments import tensor_bytes, tensor_root


def rebuild_full_manifest(manifest: Manifest, folder: Path, find: Find) -> Manifest:
    """Return the manifest of full files that names ``manifest``, whose files are in ``folder``."""
    states = []
    for state in manifest.states:
        path = folder / checkpoint_name(state.step, state.root)
        blob, size = _measure_full_file(path, find) if is_partial(path) else (state.blob, state.size)
        states.append(replace(state, blob=blob, size=size))
    return Manifest(manifest.task, tuple(states), PARTIAL_PREFIX + tensor_root(encode_manifest(manifest)).hex())


def _measure_full_file(partial_file: Path, find: Find) -> tuple[bytes, int]:
    """Return the blob root and the size in bytes of a checkpoint's full form, which has the frozen tensors first."""
    own, left_out = split_listing(view_tensors(read_file(partial_file)))
    frozen = sorted(left_out, key=lambda entry: (FILE_ORDER.index(entry.dtype), entry.name))
    trained = sorted(layout_of(own).items(), key=lambda item: FILE_ORDER.index(item[1][0]))
    layout = {entry.name: (entry.dtype, entry.shape) for entry in frozen} | dict(trained)
    header = encode_header(layout)
    tensors = own | find(frozen)
    pieces = (piece for name in layout for piece in read_in_pieces(view_content(tensors[name]), HASHED_BYTES))
    root = root_of_pieces(chain([header], map(bytes, pieces)))
    return root, len(header) + sum(tensor_bytes(*kind) for kind in layout.values())
