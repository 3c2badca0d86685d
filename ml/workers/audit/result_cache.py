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


def roots_note(proof: Proof, segment: int) -> str:
    """Name a replay's roots. They depend only on the start state, which the task's id fixes for the initialisation."""
    start = f"-{proof.checkpoints[segment - 1].hex()}" if segment else ""
    return f"roots-{proof.attempt}-{segment}{start}"


class ResultCache:
    """Small files, called notes, by task and by name. Mutable: it is a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def read(self, task_id: bytes, name: str) -> bytes | None:
        """Return the note with that name, or None."""
        path = self.path(task_id, name)
        return path.read_bytes() if path.is_file() else None

    def require(self, task_id: bytes, name: str) -> bytes:
        """Return a note that was written. Raises `OSError` if it is gone."""
        return self.path(task_id, name).read_bytes()

    def write(self, task_id: bytes, name: str, data: bytes) -> None:
        """Write a note atomically."""
        write_atomically(self.path(task_id, name), data)

    def path(self, task_id: bytes, name: str) -> Path:
        """Return a note's file."""
        return self.folder / task_id.hex() / f"{name}.note"
