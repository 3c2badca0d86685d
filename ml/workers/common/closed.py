"""Private tasks in a worker: files are encrypted for upload, and decrypted after download."""

from __future__ import annotations

from functools import partial

from solvent.ml.privacy.blobs import PlainBlobs, SealedBlobs
from solvent.ml.privacy.keys import Keys, open_keys
from solvent.ml.training.atomic_files import PRIVATE, write_atomically
from solvent.ml.training.proof import Name, name_plainly
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.workers.common.session import Session
from solvent.runtime.pallets import groups


def find_readers(session: Session, task: bytes) -> groups.Readers | None:
    """Who can read a task, if that is not everybody."""
    found: groups.Readers | None = session.chain.read(groups.READERS, task)
    return found


def can_read(session: Session, task: bytes) -> bool:
    """Whether this worker can."""
    readers = find_readers(session, task)
    return readers is None or any(one.account == session.account for one in readers.keys)


def blobs_of(session: Session, task: bytes, blobs: PlainBlobs | None = None) -> PlainBlobs:
    """Where a worker puts the files of a task, and gets them from: its node, unless other ``blobs`` are given. Raises
    `ArtifactError` where it has no keys to them."""
    blobs = blobs or session.chain
    return SealedBlobs(blobs, partial(find_keys, session, task)) if find_keys(session, task) else blobs


def naming_of(session: Session, task: bytes) -> Name:
    """What tells the blobs that the files of a task would be."""
    blobs = blobs_of(session, task)
    return blobs.name if isinstance(blobs, SealedBlobs) else name_plainly


def find_keys(session: Session, task: bytes) -> Keys:
    """This worker's keys to a task; none where everybody can read it. Who is left out later still has to answer for
    what it trained, so that they are kept beside that."""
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
