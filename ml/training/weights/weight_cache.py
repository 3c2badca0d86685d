"""The submitter's cache of uploaded weights: one file per tensor, named by its root, for all tasks on this machine.

The start file of a submitted task is a partial one (`solvent.ml.training.checkpoints.partial_checkpoints`) that lists
its large tensors. So a hundred adapters on one base model keep one copy of it.
`solvent.ml.submitter.engine.cache_limit` prunes the cache.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from solvent.machine.atomic_files import PRIVATE, write_pieces
from solvent.machine.directories import data_path
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere, pack_listing, split_listing
from solvent.ml.training.hashing import hash_tensors, view_content
from solvent.ml.training.large_arrays import page_out
from solvent.ml.training.tensor_files import map_file, write_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors, layout_of
from solvent.ml.training.weights.mapped_blobs import map_blob

MIN_SHARED_BYTES = 64 * 1024
"""The size in bytes from which a tensor goes into the cache."""


def cache_folder() -> Path:
    """Return the folder of the cached tensors."""
    return data_path("weights")


def share_tensors(path: Path, roots: Mapping[str, bytes]) -> None:
    """Move a state file's large tensors, of which ``roots`` are known, into the cache, and list them in their place."""
    own, listed = split_listing(map_file(path))
    small, large = _cache_large_tensors(own, roots)
    if large:
        write_tensors(path, small | pack_listing([*listed, *large]))


def cache_state(state: Tensors) -> Tensors:
    """Write a state's large tensors into the cache. Return the content of a state file that lists them."""
    small, large = _cache_large_tensors(state, hash_tensors(state))
    return small | pack_listing(large) if large else small


def _cache_large_tensors(state: Tensors, roots: Mapping[str, bytes]) -> tuple[Tensors, list[Elsewhere]]:
    """Return the tensors that stay in a state's file, and the entries of those that are in the cache now."""
    small = dict(state)
    large = [
        Elsewhere(name, *kind, roots[name], roots[name], state[name].nbytes, 0, b"")
        for name, kind in layout_of(state).items()
        if state[name].nbytes >= MIN_SHARED_BYTES and name in roots
    ]
    for entry in large:
        array, target = small.pop(entry.name), cache_folder() / entry.root.hex()
        try:
            os.utime(target)  # it is pruned last
            map_blob(target, entry)
        except (OSError, ArtifactError):
            write_pieces(target, [view_content(array)], PRIVATE)
            map_blob(target, entry, is_checked=True)
            page_out(array)
    return small, large


def read_shared(path: Path) -> Tensors:
    """Memory-map a state file, and the cached tensors that it lists. Raises `ArtifactError` or `OSError`."""
    own, listed = split_listing(map_file(path))
    try:
        shared = {entry.name: map_blob(cache_folder() / entry.root.hex(), entry) for entry in listed}
    except FileNotFoundError:
        raise ArtifactError(
            f"the weights that {path} lists are no longer in {cache_folder()}: submit the task file again"
        ) from None
    return dict(sorted((own | shared).items()))


def list_shared(path: Path) -> tuple[Elsewhere, ...]:
    """Return the cached tensors that a state file lists."""
    return split_listing(map_file(path))[1]
