"""Private tasks in a worker: files are encrypted for upload, and decrypted after download.

A worker computes what a task's program says, and publishes the loss. So whoever can make it decrypt something can read
that. Anybody can copy a task's boxes, its roots, and on a fork or after pruning even its id. Three rules keep what a
worker knows of a private task from serving another:

1. A new job needs keys that are tagged for the task's owner: its submitter, and its proxy (`solvent.ml.privacy.keys`).
2. Whatever is decrypted stays in the task's own folder, and never joins the downloads that tasks share.
3. That folder's key file names the owner. The folder serves no other task that comes to have the same id.

Nor is the node trusted. Specs and programs are checked by their hashes. These are acted on only once a finalized block
proves them (`solvent.reads.proven`), since an invented one would make the worker publish plaintext:

- a task's readers and owner, or the node could invent a task with copied boxes;
- its proof, or the node could choose the states that are replayed on the samples;
- its disputes, whose moves open values;
- the holders' copy of a state, whose rejection publishes keystream.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from solvent.errors import UnknownNetwork
from solvent.machine.atomic_files import PRIVATE, write_atomically
from solvent.ml.privacy.blobs import PlainBlobs, SealedBlobs
from solvent.ml.privacy.keys import Keys, are_tagged_for, open_keys, public_keys, read_owner, require_owner
from solvent.ml.training.proof import Name, plain_blob_root
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.workers.inputs.accepted_jobs import has_accepted
from solvent.ml.workers.resources.limits import BLOBS, CannotRun
from solvent.ml.workers.resources.task_folders import KEY_FILE
from solvent.ml.workers.service.session import Session
from solvent.reads.proven import is_development_chain, require_named_network, require_proven
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import groups, proofs
from solvent.runtime.pallets.proofs import Proof

SAMPLES_FILE = "samples"
"""The file in a private task's folder that has its decrypted samples."""
SUBMITTER_LABEL = "\nsubmitter "
"""What separates the keys in a key file from the owner that they serve."""


class UntaggedKeys(ArtifactError):
    """Nothing shows that a private task's keys belong to its submitter."""

    def __init__(self, task_id: bytes, submitter: bytes) -> None:
        super().__init__(
            f"the keys of private task 0x{task_id.hex()} are not tagged for its submitter {to_ss58(submitter)} and "
            "the key that signed it, so they may be copied from another task; its submitter must update Solvent, and "
            "run `solvent task keys` on it with that key"
        )


class ReusedTaskId(ArtifactError):
    """A task's folder holds the files of a private task that had the same id."""

    def __init__(self, folder: Path) -> None:
        super().__init__(f"{folder} belongs to a private task that is no longer on chain, and serves no other")


class StoredKeys(NamedTuple):
    """The content of a key file. Releases up to 0.6.0 stored keys unchecked, and without an ``owner``; `find_keys`
    adds it once a finalized block proves it."""

    keys: Keys = ()
    owner: bytes = b""


def find_readers(session: Session, task_id: bytes) -> groups.Readers | None:
    """Return a private task's readers; None for a public task."""
    readers: groups.Readers | None = session.chain.read(groups.READERS, task_id)
    return readers


def require_readable(session: Session, task_id: bytes) -> None:
    """Raise `ArtifactError` or `UnknownNetwork` unless this worker may read a task for a new job, whatever it has
    cached."""
    readers = find_readers(session, task_id)
    _read_stored(session, task_id, readers)
    if readers is None:
        return
    require_named_network(session.chain)
    if not _are_owners(session, open_keys(readers, session.secret_key), read_owner(session.chain, task_id, readers)):
        raise UntaggedKeys(task_id, readers.submitter)


def can_read(session: Session, task_id: bytes) -> bool:
    """Return whether this worker may read a task for a new job."""
    try:
        require_readable(session, task_id)
    except (ArtifactError, UnknownNetwork):
        return False
    return True


def blobs_of(session: Session, task_id: bytes, blobs: PlainBlobs | None = None) -> PlainBlobs:
    """Return the blob store for a task's files: the worker's node, unless other ``blobs`` are given. Raises
    `ArtifactError` if the worker lacks the task's keys."""
    blobs = blobs or session.chain
    return SealedBlobs(blobs, partial(find_keys, session, task_id)) if find_keys(session, task_id) else blobs


def migrate_samples(blobs: SealedBlobs, root: bytes, path: Path) -> None:
    """Move a task's samples to ``path`` in its folder, if its keys have decrypted them into the shared cache.

    Releases up to 0.6.0 kept them there, under the ``root`` of their encryption.
    """
    download = path.parent.with_name(BLOBS) / root.hex()
    with suppress(FileNotFoundError):
        if not path.exists() and blobs.is_content_of(download, root):
            download.replace(path)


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
    owner = read_owner(session.chain, task_id, readers)
    if not (stored.owner or _are_owners(session, keys, owner) or _is_older_job(session, task_id, stored)):
        raise UntaggedKeys(task_id, readers.submitter)
    if stored != StoredKeys(keys, owner):
        require_unserved(session, task_id)
        if not stored.keys:  # a node can get any job accepted, by calling its task public
            require_named_network(session.chain)
        require_owner(session.chain, task_id, owner, readers.publics)
        text = "\n".join(key.hex() for key in keys) + SUBMITTER_LABEL + owner.hex()
        write_atomically(session.folder / task_id.hex() / KEY_FILE, text.encode(), PRIVATE)
    session.secrecy.opened.add(task_id)
    return keys


def require_unserved(session: Session, task_id: bytes) -> None:
    """Raise `CannotRun` for a private task if others can read this worker's folder."""
    url = session.secrecy.served_at
    if url and not url.startswith("file:"):  # that is for this machine alone
        raise CannotRun(
            f"task {task_id.hex()} is private, and this solver serves its folder at {url}: "
            "omit --states-url to work on private tasks"
        )


def is_opened(session: Session, task_id: bytes) -> bool:
    """Return whether this worker may have decrypted anything of a task. No answer of the node can deny that."""
    return task_id in session.secrecy.opened or (session.folder / task_id.hex() / KEY_FILE).exists()


def require_real_proof(session: Session, task_id: bytes, proof: Proof) -> None:
    """Wait until the chain proves a private task's proof, before computing on its states. Raises `ClientError`."""
    if is_opened(session, task_id) and not (proof.task == task_id and proof in session.secrecy.proofs):
        require_proven(session.chain, proofs.PROOFS, task_id, lambda final: final == proof)
        session.secrecy.proofs.add(proof)


def _is_older_job(session: Session, task_id: bytes, stored: StoredKeys) -> bool:
    """Return whether a release without tags accepted a job, which would cost the stake if it were abandoned.

    On a voting network its key file must show that: a node can get any job accepted, by calling its task public.
    """
    if session.chain.read(groups.SIGNERS, task_id) is not None:  # no such release is drawn for it
        return False
    return has_accepted(session, task_id) and (bool(stored.keys) or is_development_chain(session.chain))


def _are_owners(session: Session, keys: Keys, owner: bytes) -> bool:
    """Return whether a task's owner knows these keys: it made them, or has just decrypted them itself."""
    return are_tagged_for(keys, owner) or session.account == owner


def read_key_file(folder: Path) -> StoredKeys:
    """Read the key file in a task's folder. Raises `OSError`."""
    try:
        key_lines, _, owner = (folder / KEY_FILE).read_text(encoding="ascii").partition(SUBMITTER_LABEL)
        return StoredKeys(tuple(map(bytes.fromhex, key_lines.split())), bytes.fromhex(owner))
    except ValueError:  # a damaged file still marks its folder as private
        return StoredKeys()


def _read_stored(session: Session, task_id: bytes, readers: groups.Readers | None) -> StoredKeys:
    """Read a task's key file, if it has one. Raises `ReusedTaskId` unless that was written for these ``readers``."""
    folder = session.folder / task_id.hex()
    try:
        stored = read_key_file(folder)
    except (FileNotFoundError, NotADirectoryError):
        if readers is None and task_id in session.secrecy.opened:
            raise ReusedTaskId(folder) from None
        return StoredKeys()
    if readers is None or stored.owner not in (b"", read_owner(session.chain, task_id, readers)):
        raise ReusedTaskId(folder)
    if stored.keys and public_keys(stored.keys[:1]) != readers.publics[:1]:
        raise ReusedTaskId(folder)
    return stored
