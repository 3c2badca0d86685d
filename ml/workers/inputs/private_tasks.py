"""Private tasks in a worker: files are encrypted for upload, and decrypted after download.

A worker computes what a task's program says, and publishes the loss. So whoever can make it decrypt something can read
that. Anybody can copy a task's boxes, its roots, and on a fork or after pruning even its id. Three rules keep what a
worker knows of a private task from serving another:

1. A new job needs keys that are tagged for the task's submitter (`solvent.ml.privacy.keys`).
2. Whatever is decrypted stays in the task's own folder, and never joins the downloads that tasks share.
3. That folder's key file names the submitter. The folder serves no other task that comes to have the same id.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import NamedTuple

from solvent.ml.privacy.blobs import PlainBlobs, SealedBlobs
from solvent.ml.privacy.keys import Keys, are_tagged_for, open_keys, public_keys
from solvent.ml.training.atomic_files import PRIVATE, write_atomically
from solvent.ml.training.proof import Name, plain_blob_root
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.workers.inputs.accepted_jobs import has_accepted
from solvent.ml.workers.resources.task_folders import KEY_FILE
from solvent.ml.workers.service.session import Session
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import groups

SAMPLES_FILE = "samples"
"""The file in a private task's folder that has its decrypted samples."""
SUBMITTER_LABEL = "\nsubmitter "
"""What separates the keys in a key file from the account that they serve."""


class UntaggedKeys(ArtifactError):
    """Nothing shows that a private task's keys belong to its submitter."""

    def __init__(self, task_id: bytes, submitter: bytes) -> None:
        super().__init__(
            f"the keys of private task 0x{task_id.hex()} are not tagged for its submitter {to_ss58(submitter)}, so "
            "they may be copied from another task; a submitter with release 0.6.0 or older must update, and run "
            "`solvent task keys` on it"
        )


class ReusedTaskId(ArtifactError):
    """A task's folder holds the files of a private task that had the same id."""

    def __init__(self, folder: Path) -> None:
        super().__init__(f"{folder} belongs to a private task that is no longer on chain, and serves no other")


class _StoredKeys(NamedTuple):
    """The content of a key file. Releases up to 0.6.0 stored keys unchecked, and without a ``submitter``."""

    keys: Keys = ()
    submitter: bytes = b""


def find_readers(session: Session, task_id: bytes) -> groups.Readers | None:
    """Return a private task's readers; None for a public task."""
    readers: groups.Readers | None = session.chain.read(groups.READERS, task_id)
    return readers


def require_readable(session: Session, task_id: bytes) -> None:
    """Raise `ArtifactError` unless this worker may read a task for a new job, whatever it has cached."""
    readers = find_readers(session, task_id)
    _read_stored(session, task_id, readers)
    if readers is not None and not _are_submitters(session, open_keys(readers, session.secret_key), readers):
        raise UntaggedKeys(task_id, readers.submitter)


def can_read(session: Session, task_id: bytes) -> bool:
    """Return whether this worker may read a task for a new job."""
    try:
        require_readable(session, task_id)
    except ArtifactError:
        return False
    return True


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
    """Return this worker's keys to a task; none for a public task. Raises `ArtifactError`.

    The keys are stored with the task's files, because a worker must defend its work even if a rotation drops or damages
    its box. No rotation can bring in another task's keys: a box must begin with this task's first key, so whoever
    sealed it knew that one too.
    """
    readers = find_readers(session, task_id)
    stored = _read_stored(session, task_id, readers)
    if readers is None:
        return ()
    try:
        keys = open_keys(readers, session.secret_key)
    except ArtifactError:
        if not stored.keys:
            raise
        keys = stored.keys
    # A job that an older release accepted has untagged keys. To abandon it would cost the stake.
    if not (stored.submitter or _are_submitters(session, keys, readers) or has_accepted(session, task_id)):
        raise UntaggedKeys(task_id, readers.submitter)
    if stored != _StoredKeys(keys, readers.submitter):
        text = "\n".join(key.hex() for key in keys) + SUBMITTER_LABEL + readers.submitter.hex()
        write_atomically(session.folder / task_id.hex() / KEY_FILE, text.encode(), PRIVATE)
    return keys


def _are_submitters(session: Session, keys: Keys, readers: groups.Readers) -> bool:
    """Return whether a task's submitter knows these keys: it made them, or has just decrypted them itself."""
    return are_tagged_for(keys, readers.submitter) or session.account == readers.submitter


def _read_stored(session: Session, task_id: bytes, readers: groups.Readers | None) -> _StoredKeys:
    """Read a task's key file, if it has one. Raises `ReusedTaskId` unless that was written for these ``readers``."""
    folder = session.folder / task_id.hex()
    try:
        key_lines, _, submitter = (folder / KEY_FILE).read_text(encoding="ascii").partition(SUBMITTER_LABEL)
        stored = _StoredKeys(tuple(map(bytes.fromhex, key_lines.split())), bytes.fromhex(submitter))
    except (FileNotFoundError, NotADirectoryError):
        return _StoredKeys()
    except ValueError:  # a damaged file still marks its folder as private
        stored = _StoredKeys()
    if readers is None or stored.submitter not in (b"", readers.submitter):
        raise ReusedTaskId(folder)
    if stored.keys and public_keys(stored.keys[:1]) != readers.publics[:1]:
        raise ReusedTaskId(folder)
    return stored
