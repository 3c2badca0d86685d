"""Lazy upload: checkpoints stay on the solver's disk until somebody requests them.

A proof lists the states of a training. Verifiers replay from only a few, and the submitter needs the last, so only the
last is uploaded unasked. The solver's node records requests for the others, by its users or peers, and notifies the
solver, which uploads them. A solver that is offline then gets a demand on chain, and must answer in time or pay
(`solvent.ml.workers.audit.withheld_checkpoints`). A private task's states are named by their encrypted blobs, and are
encrypted again for upload.

The task's data and start state are uploaded on request too. The submitter gave them to one node, which may be gone, and
then the solver has the only copy that a verifier can get.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from functools import cached_property, partial
from pathlib import Path
from typing import NamedTuple

from solvent.client import BadAnswer, BlobFailed, RpcFailed
from solvent.connection.blobs import root_of_file
from solvent.formats.state_files import StoredState
from solvent.ml.privacy.blobs import PlainBlobs, SealedBlobs
from solvent.ml.training.checkpoints.store import checkpoint_name
from solvent.ml.training.proof import checkpoint_steps, find_partial_manifest, read_manifest
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.workers.admission.upload_room import read_own_quota
from solvent.ml.workers.inputs.private_tasks import SAMPLES_FILE, blobs_of, find_readers, migrate_samples
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.resources.limits import BLOBS
from solvent.ml.workers.service.agenda import do_first
from solvent.ml.workers.service.session import Session, is_owed_by_verifiers
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.pallets.proofs import Proof

AT_ONCE = 16 * 1024 * 1024
"""If a task's states have at most this many bytes together, they are uploaded at once: requests would take longer."""
AT_ONCE_SHARE = 1 / 4
"""They must also fit into this part of the solver's quota."""


class NotBrought(SolventError):
    """The node asked for a state, and did not take it."""


class LocalFile(NamedTuple):
    """The file behind a blob of a task. A file that ``is_verbatim`` is the blob itself, even in a private task."""

    task: bytes
    path: Path
    is_verbatim: bool = False
    is_input: bool = False
    """Whether the submitter supplied it."""


class LazyUploader:
    """Uploads a solver's files when its node is asked for them. Mutable: it remembers the file of each blob."""

    def __init__(self, session: Session, at_once: int = AT_ONCE) -> None:
        self._session = session
        self.at_once = at_once
        self._kept: dict[Proof, dict[bytes, LocalFile]] = {}
        """Proof -> blob -> file. A solver that recovers may not have each file yet."""
        self._listed: set[Proof] = set()
        """The proofs whose manifests were read. Of the others, only the inputs are known."""

    @cached_property
    def _quota(self) -> float:
        quota = read_own_quota(self._session)
        return math.inf if quota is None else quota.quota

    def takes(self, task_inputs: TaskInputs) -> bool:
        """Return whether a task's states stay on this disk until they are requested.

        They do not if nobody could demand them, unless the chain has one author: an offline solver would cost its
        verifiers their fee. They always do if its verifiers compute them, and owe them to others.
        """
        parameters = self._session.chain.read(system.PARAMETERS)
        absent = {tensor.name for tensor in task_inputs.left_out}
        size = sum(tensor_bytes(*kind) for name, kind in task_inputs.layout.items() if name not in absent)
        size *= len(checkpoint_steps(task_inputs.spec))
        is_small = size <= min(self.at_once, AT_ONCE_SHARE * self._quota)
        can_be_requested = parameters.blobs.receipts or parameters.block.instant_finality
        return bool(can_be_requested or is_owed_by_verifiers(self._session, task_inputs.task)) and not is_small

    def upload_requested(self, task_ids: Collection[bytes]) -> None:
        """Start uploading the states that the node was asked for, of these tasks with registered proofs."""
        registered = [self._session.chain.read(proofs.PROOFS, task_id) for task_id in task_ids]
        for proof in set(self._kept).difference(registered):
            del self._kept[proof]
        self._listed.intersection_update(registered)
        for proof in registered:
            if proof is not None and proof not in self._listed:
                self._session.jobs.run(proof.task + b"manifest", partial(self._read_manifest, proof))
        kept = list(self._kept.values())
        roots = {root for files in kept for root in files}
        if not roots:
            return
        if self._session.notifications is not None:
            self._session.notifications.keep(roots)
        for root in self._find_wanted(roots):
            # Tasks can share a blob, and one whose file or keys are unusable must not keep it from the others.
            owners = [files for files in kept if root in files]
            file = owners[0][root]
            uploads = [partial(self._answer, root, files) for files in owners]
            self._session.jobs.run(file.task + (b"inputs" if file.is_input else root), partial(do_first, uploads))

    def _answer(self, root: bytes, files: Mapping[bytes, LocalFile]) -> bool:
        """Upload one of a task's files. With one input go all: a verifier would request only one with each attempt."""
        if not files[root].path.exists():
            return False
        if not files[root].is_input:
            return self._hand_over({root: files[root]})
        return self._hand_over({blob: file for blob, file in files.items() if file.is_input and file.path.exists()})

    def _find_wanted(self, roots: Collection[bytes]) -> list[bytes]:
        notifications = self._session.notifications
        find_wanted = notifications.find_wanted if notifications else self._session.chain.wanted_blobs
        try:
            return sorted(find_wanted(roots))
        except RpcFailed:  # such as a rate limit, which must not end the turn before its jobs start
            return []

    def _read_manifest(self, proof: Proof) -> bool:
        """Note the files of a task's inputs, and those of its proof's states by the roots in its manifest.

        The inputs do not wait for a manifest that is lost. With them a verifier can accept, and then demand the states.
        """
        task_id = proof.task
        try:
            blobs = blobs_of(self._session, task_id)
            if proof not in self._kept:
                self._kept[proof] = self._find_inputs(task_id, blobs)
            manifest = find_partial_manifest(blobs, read_manifest(blobs, proof.manifest))
        except (BlobFailed, BadAnswer, ArtifactError):  # looked for again in the next turn
            return False
        states = {state.blob: LocalFile(task_id, self._path(task_id, state)) for state in manifest.states}
        self._kept[proof] = self._kept.get(proof, {}) | states
        self._listed.add(proof)
        return True

    def _find_inputs(self, task_id: bytes, blobs: PlainBlobs) -> dict[bytes, LocalFile]:
        """Return the downloads of a task's data, step scalars and start state, by their blobs."""
        chain = self._session.chain
        readers = find_readers(self._session, task_id)
        spec = chain.read(tasks.TASKS, task_id).spec
        start = readers.start if readers is not None else chain.read(tasks.STARTS, task_id) or ()
        verbatim = {item.root: True for item in start} | {spec.scalars_blob: True, spec.data_blob: False}
        paths = {root: self._session.folder / BLOBS / root.hex() for root in verbatim}
        if isinstance(blobs, SealedBlobs):
            paths[spec.data_blob] = self._session.folder / task_id.hex() / SAMPLES_FILE
            migrate_samples(blobs, spec.data_blob, paths[spec.data_blob])
        return {root: LocalFile(task_id, path, verbatim[root], is_input=True) for root, path in paths.items()}

    def _path(self, task_id: bytes, state: StoredState) -> Path:
        return self._session.folder / task_id.hex() / checkpoint_name(state.step, state.root)

    def _hand_over(self, files: Mapping[bytes, LocalFile]) -> bool:
        for root, file in files.items():
            try:
                size = self._put(root, file)
            except (BlobFailed, ArtifactError, OSError) as error:
                raise NotBrought(f"cannot upload the requested file {file.path} to the node: {error}") from None
            self._session.log.event("state_brought", file=file.path.name, bytes=size)
        return True

    def _put(self, root: bytes, file: LocalFile) -> int:
        """Upload a blob to the node, and return its file's size in bytes."""
        blobs = self._session.chain if file.is_verbatim else blobs_of(self._session, file.task)
        secret_key = self._session.secret_key
        if isinstance(blobs, SealedBlobs):
            blobs.bring(file.path, secret_key, root)
        elif file.is_input and root_of_file(file.path) != root:
            # A task can name any root as an input that it never uses, so nothing else has checked this file.
            raise ArtifactError(f"it is not blob {root.hex()}")
        else:
            blobs.put_blob(file.path, secret_key, root)
        return file.path.stat().st_size
