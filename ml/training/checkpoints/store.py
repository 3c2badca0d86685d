"""The checkpoints of a task on disk, and the *manifest* that lists those of a proof in the blob store."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np

from solvent.formats.state_files import MAX_MANIFEST_BYTES as MAX_MANIFEST_BYTES
from solvent.formats.state_files import Manifest as Manifest
from solvent.ml.training.hashing import check_state, compute_state_root
from solvent.ml.training.tensor_files import map_tensors, write_tensors
from solvent.ml.training.tensors import ArtifactError, Layout, Tensors
from solvent.runtime.codec import decode, encode
from solvent.runtime.errors import CodecError


def checkpoint_name(step: int, root: bytes) -> str:
    """Return the file name of a checkpoint, on the solver's disk and below its URL."""
    return f"step-{step:09d}-{root.hex()}.safetensors"


def encode_manifest(manifest: Manifest) -> bytes:
    return encode(manifest)


def decode_manifest(data: bytes) -> Manifest:
    """Read a manifest; `ArtifactError` for anything but one canonical record."""
    try:
        return decode(data, Manifest, MAX_MANIFEST_BYTES)
    except CodecError as error:
        raise ArtifactError(f"not a manifest: {error}") from None


class CheckpointStore:
    """The checkpoints of one task on this machine's disk. Mutable: it grows as training proceeds.

    A file's name holds its step and state root. A restarted worker finds its progress from the names alone, and a
    damaged file is detected when it is read.
    """

    def __init__(self, folder: Path, layout: Layout) -> None:
        self.folder = folder
        self.layout = layout

    def path(self, step: int, root: bytes) -> Path:
        return self.folder / checkpoint_name(step, root)

    def save(self, step: int, state: Mapping[str, np.ndarray], root: bytes | None = None) -> bytes:
        """Write the state after ``step`` steps and return its root, which is computed unless it is known."""
        root = root or compute_state_root(state)
        write_tensors(self.path(step, root), state, is_cached=False)
        return root

    def roots(self) -> dict[int, bytes]:
        """Return the state root of every checkpoint on disk, by ascending step."""
        roots = {}
        for path in sorted(self.folder.glob("step-*.safetensors")):
            _, step, root = path.name.removesuffix(".safetensors").split("-")
            roots[int(step)] = bytes.fromhex(root)
        return roots

    def read(self, step: int, root: bytes) -> bytes:
        """Return the bytes of one checkpoint's state file."""
        return self.path(step, root).read_bytes()

    def load(self, step: int, root: bytes) -> Tensors:
        """Load one checkpoint as read-only, memory-mapped tensors, and check its root."""
        return check_state(map_tensors(self.path(step, root), self.layout), root)

    def forget_after(self, step: int) -> None:
        """Delete the checkpoints of all later steps."""
        for later, root in self.roots().items():
            if later > step:
                self.path(later, root).unlink(missing_ok=True)

    def forget_after_gap(self, steps: Sequence[int]) -> None:
        """Delete the checkpoints after the first of ``steps`` that has none: a proof needs them all."""
        on_disk = self.roots()
        missing = [step for step in steps if step not in on_disk]
        if missing:
            self.forget_after(missing[0])

    def last(self) -> tuple[int, bytes, Tensors] | None:
        """Return the latest undamaged checkpoint (step, root, state); damaged ones are deleted."""
        for step, root in reversed(self.roots().items()):
            try:
                return step, root, self.load(step, root)
            except (ArtifactError, OSError):
                self.path(step, root).unlink(missing_ok=True)
        return None
