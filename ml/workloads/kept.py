"""The ends of merged tasks, which the submitter's machine keeps until no merge reads them any more: workers and nodes
let go of a state some time after its task is over. What is frozen is kept once."""

from __future__ import annotations

from collections.abc import Collection
from functools import cached_property
from pathlib import Path

from solvent.ml.submitter.results import Base
from solvent.ml.training.hashing import hash_tensors, join_roots
from solvent.ml.training.partial_checkpoints import note_roots
from solvent.ml.training.tensor_files import parse_tensors, write_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors

FROZEN_FILE = "frozen"


class KeptEnds:
    """A folder of states, each named by its root in hex digits. Mutable. ``frozen`` names the tensors that no training
    changes."""

    def __init__(self, folder: Path, frozen: Collection[str]) -> None:
        self.folder, self._frozen = folder, frozen

    @cached_property
    def common(self) -> Tensors:
        """The frozen tensors of the first end that was kept, which all files leave out."""
        return self._read(FROZEN_FILE)

    def _read(self, name: str) -> Tensors:
        try:
            return note_roots(parse_tensors((self.folder / name).read_bytes()))
        except (FileNotFoundError, ArtifactError):
            return {}

    def read(self, task: bytes, root: str) -> Base | None:
        """The end of a task; None if it is not here, or not as it was."""
        state = dict(sorted((self.common | self._read(root)).items()))
        roots = hash_tensors(state)
        return Base(task, state, roots) if state and join_roots(state, roots).hex() == root else None

    def keep(self, base: Base, root: str) -> None:
        """Write the end of a task."""
        if self._frozen and not self.common:
            self.common.update({name: array for name, array in base.end.items() if name in self._frozen})
            write_tensors(self.folder / FROZEN_FILE, self.common)
        there = hash_tensors(self.common)
        own = {name: array for name, array in base.end.items() if there.get(name) != base.roots[name]}
        write_tensors(self.folder / root, own)

    def leave(self, roots: Collection[str]) -> None:
        """Delete all but these."""
        for path in self.folder.glob("*"):
            if path.name not in (*roots, FROZEN_FILE):
                path.unlink()
