"""Private tasks in a worker: files are encrypted for upload, and decrypted after download."""

from __future__ import annotations

from functools import partial

from solvent.keys import ProxySeed
from solvent.ml.privacy.blobs import PlainBlobs, SealedBlobs
from solvent.ml.privacy.keys import Keys, open_keys
from solvent.ml.training.atomic_files import PRIVATE, write_atomically
from solvent.ml.training.proof import Name, plain_blob_root
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.workers.resources.task_folders import KEY_FILE
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import groups


def find_readers(session: Session, task_id: bytes) -> groups.Readers | None:
    """Return a private task's readers; None for a public task."""
    readers: groups.Readers | None = session.chain.read(groups.READERS, task_id)
    return readers


def can_read(session: Session, task_id: bytes) -> bool:
    """Return whether this worker can read a task."""
    readers = find_readers(session, task_id)
    if readers is None:
        return True
    if not isinstance(session.secret_key, ProxySeed):
        return any(reader.account == session.account for reader in readers.keys)
    try:
        return bool(open_keys(readers, session.secret_key))
    except ArtifactError:
        return False


def blobs_of(session: Session, task_id: bytes, blobs: PlainBlobs | None = None) -> PlainBlobs:
    """Return the blob store for a task's files: the worker's node, unless other ``blobs`` are given. Raises
    `ArtifactError` if the worker lacks the task's keys."""
    blobs = blobs or session.chain
    return SealedBlobs(blobs, partial(find_keys, session, task_id)) if find_keys(session, task_id) else blobs


def naming_of(session: Session, task_id: bytes) -> Name:
    """Return the function that computes the blob roots of a task's files."""
    blobs = blobs_of(session, task_id)
    return blobs.name if isinstance(blobs, SealedBlobs) else plain_blob_root


def find_keys(session: Session, task_id: bytes) -> Keys:
    """Return this worker's keys to a task; none for a public task. A reader that is removed later must still defend
    what it trained, so the keys are stored with those files."""
    readers = find_readers(session, task_id)
    if readers is None:
        return ()
    key_file = session.folder / task_id.hex() / KEY_FILE
    try:
        keys = open_keys(readers, session.secret_key)
    except ArtifactError:
        if not key_file.exists():
            raise
        return tuple(map(bytes.fromhex, key_file.read_text(encoding="ascii").split()))
    text = "\n".join(key.hex() for key in keys)
    if not (key_file.exists() and key_file.read_text(encoding="ascii") == text):
        write_atomically(key_file, text.encode(), PRIVATE)
    return keys
