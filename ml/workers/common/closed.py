"""Private tasks in a worker: files are encrypted for upload, and decrypted after download."""

from __future__ import annotations

from functools import partial

from solvent.keys import ProxySeed
from solvent.ml.privacy.blobs import PlainBlobs, SealedBlobs
from solvent.ml.privacy.keys import Keys, open_keys
from solvent.ml.training.atomic_files import PRIVATE, write_atomically
from solvent.ml.training.proof import Name, name_plainly
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.workers.common.session import Session
from solvent.runtime.pallets import groups


def find_readers(session: Session, task: bytes) -> groups.Readers | None:
    """Return a private task's readers; None for a public task."""
    found: groups.Readers | None = session.chain.read(groups.READERS, task)
    return found


def can_read(session: Session, task: bytes) -> bool:
    """Return whether this worker can read a task."""
    readers = find_readers(session, task)
    if readers is None or not isinstance(session.seed, ProxySeed):
        return readers is None or any(one.account == session.account for one in readers.keys)
    try:
        return bool(open_keys(readers, session.seed))
    except ArtifactError:
        return False


def blobs_of(session: Session, task: bytes, blobs: PlainBlobs | None = None) -> PlainBlobs:
    """Return the blob store for a task's files: the worker's node, unless other ``blobs`` are given. Raises
    `ArtifactError` if the worker lacks the task's keys."""
    blobs = blobs or session.chain
    return SealedBlobs(blobs, partial(find_keys, session, task)) if find_keys(session, task) else blobs


def naming_of(session: Session, task: bytes) -> Name:
    """Return the function that computes the blob roots of a task's files."""
    blobs = blobs_of(session, task)
    return blobs.name if isinstance(blobs, SealedBlobs) else name_plainly


def find_keys(session: Session, task: bytes) -> Keys:
    """Return this worker's keys to a task; none for a public task. A reader that is removed later must still defend
    what it trained, so the keys are stored with those files."""
    readers = find_readers(session, task)
    if readers is None:
        return ()
    kept = session.folder / task.hex() / "keys"
    try:
        keys = open_keys(readers, session.seed)
    except ArtifactError:
        if not kept.exists():
            raise
        return tuple(map(bytes.fromhex, kept.read_text(encoding="ascii").split()))
    text = "\n".join(key.hex() for key in keys)
    if not (kept.exists() and kept.read_text(encoding="ascii") == text):
        write_atomically(kept, text.encode(), PRIVATE)
    return keys
