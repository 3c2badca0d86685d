"""A worker's cached results for a task, as small files in the task's folder.

Everything here can be recomputed from the chain and the key; the cache only saves a replay after a restart. The files
are deleted when the task has ended (`retention`).

A note's name covers all that it depends on. Task and attempt are not enough: an id can be used again once the chain has
pruned it, and another fork can have another proof.
"""

from __future__ import annotations

from pathlib import Path

from solvent.machine.atomic_files import write_atomically
from solvent.runtime.codec import encode
from solvent.runtime.pallets.proofs import Proof
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.trees import hash_tagged


def finished_note(task: Task) -> str:
    """Return the name of the note that a whistleblower has nothing more to do about a task's current proof."""
    return f"finished-{task.attempt}-{task.pooled}"


def proof_note(kind: str, proof: Proof, *details: bytes | int) -> str:
    """Return the name of a note that holds only for this proof, and these ``details``."""
    digest = hash_tagged(b"solvent:claim", encode((proof, *details)))
    return f"{kind}-{digest.hex()}"


class ResultCache:
    """Small files, called notes, by task and by name. Mutable: it is a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def read(self, task_id: bytes, name: str) -> bytes | None:
        """Return the note with that name, or None."""
        path = self._path(task_id, name)
        return path.read_bytes() if path.is_file() else None

    def require(self, task_id: bytes, name: str) -> bytes:
        """Return a note that was written. Raises `OSError` if it is gone."""
        return self._path(task_id, name).read_bytes()

    def write(self, task_id: bytes, name: str, data: bytes) -> None:
        """Write a note atomically."""
        write_atomically(self._path(task_id, name), data)

    def _path(self, task_id: bytes, name: str) -> Path:
        return self.folder / task_id.hex() / f"{name}.note"
