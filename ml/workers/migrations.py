"""Bringing a worker's folder that an earlier release wrote into today's layout, when the worker starts."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path

from solvent.connection.blobs import root_of_file
from solvent.machine.atomic_files import write_atomically
from solvent.ml.privacy.blobs import SealedBlobs
from solvent.ml.training.checkpoints.store import checkpoint_name
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.workers.audit.result_cache import ResultCache, roots_note
from solvent.ml.workers.inputs.private_tasks import SAMPLES_FILE, read_key_file
from solvent.ml.workers.resources.limits import BLOBS
from solvent.ml.workers.resources.task_folders import KEY_FILE, list_task_folders, read_end_time
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import proofs, tasks

FORMAT_FILE = "format"
FORMAT = b"1\n"
"""In a folder of this format, every file of the shared cache was stored under its own root."""
_BLOB_NAME = re.compile("[0-9a-f]{64}")
_OLD_ROOTS_NOTE = re.compile(r"roots-(\d+)-([1-9]\d*)\.note")


def migrate_folder(session: Session) -> None:
    """Migrate the session's folder. It may be interrupted and repeated. Raises `ClientError` if it needs the node."""
    if not (session.folder / FORMAT_FILE).exists():
        _remove_decrypted_downloads(session)
        with suppress(OSError):  # a full disk must not keep the worker from its open tasks
            write_atomically(session.folder / FORMAT_FILE, FORMAT)
    for folder in list_task_folders(session.folder):
        for note in folder.glob("roots-*.note"):
            if name := _OLD_ROOTS_NOTE.fullmatch(note.name):
                _rename_roots_note(session, note, attempt=int(name[1]), segment=int(name[2]))


def _remove_decrypted_downloads(session: Session) -> None:
    """Move private samples from the shared cache into the folder of their open task, or else delete them.

    Releases up to 0.6.0 kept them there, under the root of their encryption.
    """
    for download in sorted((session.folder / BLOBS).glob("*")):
        if not _BLOB_NAME.fullmatch(download.name) or root_of_file(download).hex() == download.name:
            continue
        folders = list_task_folders(session.folder)
        owner = next((folder for folder in folders if _is_owner(session, folder, download)), None)
        if owner is None:
            download.unlink()
        else:
            download.replace(owner / SAMPLES_FILE)


def _is_owner(session: Session, folder: Path, download: Path) -> bool:
    """Return whether a task is open, and its stored keys have decrypted a download."""
    if read_end_time(folder) is not None or not (folder / KEY_FILE).exists():
        return False
    keys = read_key_file(folder).keys
    return SealedBlobs(session.chain, lambda: keys).is_content_of(download, bytes.fromhex(download.name))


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
