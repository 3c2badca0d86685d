"""Bringing a worker's folder that an earlier release wrote into today's layout, when the worker starts."""

from __future__ import annotations

import re
from pathlib import Path

from solvent.ml.training.checkpoints.store import checkpoint_name
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.workers.audit.result_cache import ResultCache, roots_note
from solvent.ml.workers.resources.task_folders import list_task_folders
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import proofs, tasks

_OLD_ROOTS_NOTE = re.compile(r"roots-(\d+)-([1-9]\d*)\.note")


def migrate_folder(session: Session) -> None:
    """Migrate the session's folder. It may be interrupted and repeated. Raises `ClientError` if it needs the node."""
    for folder in list_task_folders(session.folder):
        for note in folder.glob("roots-*.note"):
            if name := _OLD_ROOTS_NOTE.fullmatch(note.name):
                _rename_roots_note(session, note, attempt=int(name[1]), segment=int(name[2]))


def _rename_roots_note(session: Session, note: Path, attempt: int, segment: int) -> None:
    """Add the start root to the name of a replay's note, which lacked it up to release 0.6.0.

    The state that was kept with the note shows which root it was. If that is in doubt, or the note would start a
    dispute, it is deleted, and the segment is replayed again.
    """
    task_id = bytes.fromhex(note.parent.name)
    task: tasks.Task | None = session.chain.read(tasks.TASKS, task_id)
    proof: proofs.Proof | None = session.chain.read(proofs.PROOFS, task_id)
    if task is None or proof is None or proof.attempt != attempt:  # the node may be syncing
        return
    start_root = proof.checkpoints[segment - 1]
    start = note.with_name(checkpoint_name(checkpoint_steps(task.spec)[segment - 1], start_root))
    same_step = list(note.parent.glob(start.name.replace(start_root.hex(), "*")))
    accuses = task.spec.mode == tasks.EXACT and not note.read_bytes().endswith(proof.checkpoints[segment])
    if same_step == [start] and not accuses:
        note.replace(ResultCache(session.folder).path(task_id, roots_note(proof, segment)))
    else:
        note.unlink()
