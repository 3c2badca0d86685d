"""A task's result: its final training state, and the model in it."""

from __future__ import annotations

import filecmp
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from solvent.certificates.records import list_bases
from solvent.certificates.weights import name_model
from solvent.client import BadAnswer, BlobFailed, Client
from solvent.extrinsics.balance_checks import Reader
from solvent.formats.model_format import PLAIN, ModelFormat, find_format
from solvent.machine.atomic_files import delete_abandoned, temporary_beside, write_pieces
from solvent.machine.directories import data_path
from solvent.ml import training
from solvent.ml.backend.folders.consent import validate_consent
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.backend.trained_state import (
    TrainedState,
    describe_divergence,
    require_finite,
)
from solvent.ml.progress import transferring
from solvent.ml.submitter.errors import NoResult, SubmitterError
from solvent.ml.submitter.tasks.placed_models import fetch_placed_model, read_kept
from solvent.ml.submitter.tasks.private_tasks import readable_blobs
from solvent.ml.submitter.tasks.settled_audits import require_audited
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.submitter.tasks.task_files import remember_delivered
from solvent.reads.proven import read_confirmed, read_finalized
from solvent.reads.step_programs import read_first
from solvent.runtime.pallets import groups, proofs, tasks
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.storage import AUDITING, DISPUTED, PROVED, SETTLED
from solvent.text.user_warnings import warn_user

if TYPE_CHECKING:
    from solvent.formats.state_files import Elsewhere
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Layout, Tensors
    from solvent.ml.training.transfers import Place

T = TypeVar("T")
PROVEN = (PROVED, AUDITING, DISPUTED, SETTLED)
"""The statuses in which a task has a final state that others can start from."""


class Trained(TrainedState):
    """The final state of the task with id ``name``: the tensors of its model and its optimizer.

    ``bundle`` is the compiled task, which is needed to score the model; None if this machine does not have it. After a
    trainer's run, the arrays of ``state`` may be read-only.
    """

    def certify(self, folder: Path | str, client: Client, *, include_data: bool = False) -> int:
        """Write what ``save_pretrained`` would, the trainer's tokenizer, a certificate and a model card.

        It warns if the tokenizer cannot be found. It also warns if it has moved files that were in the folder, such as
        another task's model, to a backup.

        :param include_data: as in `solvent.train`.
        :returns: The number of tensors.
        :raises NoResult: if the training has diverged.
        """
        validate_consent(include_data)
        require_finite(self)
        return write_folder(client, self, Path(folder), include_data)


def fetch_trained(client: Client, task_id: bytes, bundle: Bundle | None) -> Trained:
    """Download the result of a task that has settled with its whole audit. Raises `SolventError`."""
    state = fetch_final_state(client, task_id)
    require_audited(client, task_id, with_ancestors=True)
    if bundle is not None:
        return Trained(task_id, state, bundle)
    spec = take_snapshot(client, task_id).task.spec
    training.bundle.require_no_local_layers(spec.data.fields)
    return Trained(task_id, state, None, fetch_format(client, task_id, state))


def fetch_format(client: Client, task_id: bytes, state_names: Iterable[str]) -> ModelFormat:
    """Return the format that a task or its nearest ancestor fixed for the model among a state's tensors."""
    names = name_model(state_names)
    return read_confirmed(client, lambda chain: find_format(_read_init_programs(chain, task_id), names), "the format")


def _read_init_programs(client: Reader, task_id: bytes) -> Iterator[bytes | None]:
    """Yield the init programs of a task and its ancestors, the nearest first.

    A task that has none yields empty bytes, and one whose program is pruned yields None.
    """
    lineage = [task_id]
    for ancestor_id in lineage:  # the list grows as bases are found
        task = client.read(tasks.TASKS, ancestor_id)
        if task is None:
            continue
        if task.spec.init_program:
            yield client.read(tasks.PROGRAMS, task.spec.init_program)
        else:
            yield b""
        origins = client.read(proofs.ORIGINS, ancestor_id) or ()
        for base_id, _ in list_bases(task.spec, origins):
            if base_id not in lineage:
                lineage.append(base_id)


class Result(NamedTuple):
    """A saved model's test accuracy or, without class labels, its test loss, and its number of tensors."""

    accuracy: float | None
    loss: float | None
    tensors: int


def fetch_result(  # noqa: PLR0913 - the options of `solvent task result`
    client: Client,
    task_id: bytes,
    bundle: Bundle | None,
    out: Path,
    threads: int = 1,
    whole: Path | None = None,
    folder: Path | None = None,
    discards_earlier: bool = False,
    warn: Callable[[str], None] = warn_user,
    include_data: bool = False,
    *,
    may_overwrite: bool = True,
) -> Result:
    """Write the model to ``out``, or certified to ``folder``, and the ``whole`` state. Raises `SolventError`.

    If neither a bundle nor the task says how the model is saved, ``out`` has the state's names, as in every release.
    ``discards_earlier``, ``warn`` and ``include_data`` are those of `write_folder`.

    :param may_overwrite: whether ``out`` may be a file with other bytes than the model's.
    """
    trained = fetch_trained(client, task_id, bundle)
    if not may_overwrite and _would_change(trained, out):
        raise SubmitterError(
            f"{out} exists already and differs from this task's model; choose a file with --out, or overwrite it with "
            "--force"
        )
    remember_delivered(task_id)
    if whole is not None:  # also that of a diverged training, to look into
        training.tensor_files.write_tensors(whole, trained.state)
    require_finite(trained)
    if folder is not None:
        tensor_count = write_folder(client, trained, folder, include_data, discards_earlier, warn)
    else:
        tensor_count = _write_model(trained, out)
    accuracy = trained.accuracy(threads)
    loss = trained.loss(threads) if accuracy is None else None
    return Result(accuracy, loss, tensor_count)


def _write_model(trained: Trained, path: Path) -> int:
    """Write the model's file, and return its number of tensors."""
    if trained.bundle is not None or trained.model_format != PLAIN:
        return trained.save(path)
    tensors = {state_name: trained.state[state_name] for state_name in name_model(trained.state).values()}
    training.tensor_files.write_model(path, tensors)
    return len(tensors)


def _would_change(trained: Trained, path: Path) -> bool:
    """Return whether writing the model would change an existing file. A model that has diverged is never written."""
    if not path.exists() or describe_divergence(trained):
        return False
    with temporary_beside(path) as temporary:
        _write_model(trained, temporary)
        return not filecmp.cmp(temporary, path, shallow=False)


def write_folder(
    client: Client,
    trained: TrainedState,
    folder: Path,
    include_data: bool = False,
    discards_earlier: bool = False,
    warn: Callable[[str], None] = warn_user,
) -> int:
    """Write a certified folder as `write_model_folder` does, with the inputs of its training. Count its tensors."""
    from solvent.ml.backend.folders.folder_inputs import add_training_inputs  # it needs NumPy

    tensor_count = training.saved_models.model_folder.write_model_folder(
        client, trained.name, trained.state, trained.bundle, folder, discards_earlier, warn, include_data
    )
    bundles = {trained.name: trained.bundle} if trained.bundle else {}
    add_training_inputs(folder, trained.state, bundles, include_data, warn)
    return tensor_count


def fetch_final_state(client: Client, task_id: bytes) -> Tensors:
    """Download a settled task's final state, and verify it against the chain. Raises `SolventError`."""
    task = take_snapshot(client, task_id).task
    if task.status != SETTLED:
        raise NoResult(f"task {task_id.hex()} is {task.status}; there is a model once it is settled")
    end = find_end(client, task_id)
    if end is None or not end.is_settled:
        raise NoResult(
            f"the node calls task {task_id.hex()} settled, but the finalized chain has no model of it; if another "
            "node says the same, the chain does not record where the model is"
        )
    read_confirmed(client, partial(_require_settled_origins, task_id=task_id), "the task's origins")
    state, _ = fetch_end(client, task_id, end)
    return state


def _require_settled_origins(client: Reader, task_id: bytes) -> None:
    """Raise `NoResult` unless the proofs that a task started from have settled too, and so on back."""
    lineage = [task_id]
    for descendant_id in lineage:  # the list grows as origins are found
        for origin in client.read(proofs.ORIGINS, descendant_id) or ():
            base: Task | None = client.read(tasks.TASKS, origin.base)
            subject = f"task {task_id.hex()} is settled, but rests on a proof of task {origin.base.hex()}"
            if base is not None and base.status not in tasks.OVER:
                raise NoResult(f"{subject}, which is {base.status}; there is a model once that proof has settled")
            if base is None or base.status != SETTLED or base.final_root != origin.end:
                raise NoResult(f"{subject} that is void, so its model may be false: resume its run")
            if origin.base not in lineage:
                lineage.append(origin.base)


class End(NamedTuple):
    """A proof's end: the location of its ``manifest``, its final state root, and whether it has settled."""

    manifest: bytes
    root: bytes
    is_settled: bool


class Base(NamedTuple):
    """A task that is merged, its final state, and the roots of that state's tensors."""

    task: bytes
    end: Tensors
    roots: Mapping[str, bytes]

    def view_end(self) -> Tensors:
        """Return read-only views of the final state, which are not hashed again."""
        return {name: training.hashing.note_root(array.view(), self.roots[name]) for name, array in self.end.items()}


def find_end(client: Client, task_id: bytes, waits: bool = True) -> End | None:
    """Return the proven end of a task's current proof, settled or not; None if it has no proof.

    :param waits: whether to wait until the latest change is final. Otherwise there is no end until then.
    :raises ClientError: as `solvent.reads.proven.read_proven` does.
    """
    read = partial(read_end, task_id=task_id)
    if waits:
        return read_confirmed(client, read, "the task's result")
    end = read(client)
    return end if end is not None and end == read_finalized(client, read, "the task's result") else None


def read_end(client: Reader, task_id: bytes) -> End | None:
    """Do as `find_end`, on the reader's word."""
    task: Task | None = client.read(tasks.TASKS, task_id)
    if task is None or task.status not in PROVEN:
        return None
    proof = client.read(proofs.PROOFS, task_id)
    proof_or_result = proof or client.read(proofs.RESULTS, task_id)  # a pruned proof leaves the model's location
    if proof_or_result is None:
        return None
    root = task.final_root or proof.checkpoints[-1]
    return End(proof_or_result.manifest, root, is_settled=task.status == SETTLED)


def fetch_end(
    client: Client,
    task_id: bytes,
    end: End,
    have: Tensors | None = None,
    layout: Layout | None = None,
    *,
    may_map: bool = False,
) -> tuple[Tensors, dict[str, bytes]]:
    """Return a proof's final state and its tensors' roots, from this machine or else by downloading it.

    It comes from the solver's file or, if that is gone, from the holders or validators that keep the model. An
    unsettled state is kept on this machine, and so is one of theirs, since nobody has to serve it later.

    :param have: frozen tensors that need no download; by default those that the task uploaded.
    :param layout: what an unsettled state is checked against; by default the layout of the task's program.
    :param may_map: whether the arrays may be read-only views of the kept file, which take no memory.
    :raises SolventError: if the state cannot be fetched, or is not the one that the proof names.
    """
    from solvent.ml.privacy.packs import fetch_omitted
    from solvent.ml.training.checkpoints.partial_checkpoints import pack_listing, read_hashed

    def read_local_tensors() -> Tensors:
        return _read_uploaded(task_id) if have is None else have

    readers: groups.Readers | None = client.read(groups.READERS, task_id)
    encrypted_start = readers.start if readers is not None else ()
    blobs = _CachedBlobs(client, task_id, stores_downloads=not end.is_settled, may_map=may_map)

    def find_frozen(wanted: Sequence[Elsewhere]) -> Tensors:
        try:
            return fetch_omitted(blobs, encrypted_start, read_local_tensors, wanted)
        except BlobFailed:  # a task that continues another has uploaded none, but started from that one's
            base_id = client.read(tasks.TASKS, task_id).spec.base
            base_end = read_end(client, base_id) if base_id and kept_bundle(base_id) else None
            if base_end is None:
                raise
        return fetch_omitted(blobs, encrypted_start, lambda: fetch_end(client, base_id, base_end)[0], wanted)

    with suppress(OSError, training.tensors.ArtifactError):
        content = training.tensor_files.read_file(_state_file(task_id, end.root))
        return read_hashed(content, end.root, find_frozen, layout)

    if layout is None and not end.is_settled:
        layout = read_layout(client, client.read(tasks.TASKS, task_id).spec)
    with transferring("downloading the trained state"):
        decrypted_blobs = readable_blobs(client, task_id, blobs)
        try:
            return training.proof.fetch_hashed(decrypted_blobs, end.manifest, task_id, end.root, find_frozen, layout)
        except (BlobFailed, BadAnswer, training.tensors.ArtifactError):
            kept = read_kept(client, task_id)
            if kept is None or kept.status != tasks.ModelStatus.KEPT:
                raise
        layout = layout or read_layout(client, client.read(tasks.TASKS, task_id).spec)
        placed = fetch_placed_model(client, task_id, kept, end.root, layout)
    with suppress(OSError):  # as in `_CachedBlobs.get_blob`
        keep_end(task_id, end.root, placed.tensors | pack_listing(placed.frozen))
    try:
        frozen = find_frozen(placed.frozen) if placed.frozen else {}
    except (BlobFailed, training.tensors.ArtifactError) as error:
        raise training.tensors.ArtifactError(
            f"the network keeps only the trained tensors of task {task_id.hex()}, and its frozen weights are "
            f"unavailable ({error}): get the result on the machine that submitted it"
        ) from None
    return dict(sorted((placed.tensors | frozen).items())), placed.roots


def has_copy(client: Client, task_id: bytes, end: End) -> bool:
    """Return whether `fetch_end` has left a proof's final state on this machine's disk, which may have been full."""
    folder = kept_folder() / task_id.hex()
    if _state_file(task_id, end.root).exists():
        return True
    if not (folder / end.manifest.hex()).exists():
        return False
    blobs = readable_blobs(client, task_id, _CachedBlobs(client, task_id, stores_downloads=True))
    manifest = training.proof.read_manifest(blobs, end.manifest)
    manifests = [manifest]
    with suppress(BlobFailed, training.tensors.ArtifactError):
        manifests.append(training.proof.find_partial_manifest(blobs, manifest))
    return any((folder / state.blob.hex()).exists() for one in manifests for state in one.states[-1:])


def locate_end(client: Client, task_id: bytes) -> dict[str, Place]:
    """Return where a public task's final tensors are in its final state's blob, if this machine keeps that."""
    end = read_end(client, task_id)  # it only names files that are here, and were checked
    if end is None or client.read(groups.READERS, task_id) is not None:
        return {}
    folder = kept_folder() / task_id.hex()
    if not (folder / end.manifest.hex()).exists():
        return {}
    blobs = _CachedBlobs(client, task_id, stores_downloads=False)
    try:
        manifest = training.proof.find_partial_manifest(blobs, training.proof.read_manifest(blobs, end.manifest))
        blob = manifest.states[-1].blob
        with (folder / blob.hex()).open("rb") as file:
            start = file.read(training.tensor_files.LARGEST_HEADER_ALLOWANCE)
        located = training.tensor_files.locate_tensors(start, (folder / blob.hex()).stat().st_size)
    except (OSError, IndexError, BlobFailed, training.tensors.ArtifactError):
        return {}
    return {name: (blob, offset) for name, (_, _, offset) in located.items()}


def read_layout(client: Client, spec: tasks.TaskSpec) -> Layout:
    """Return the names, dtypes and shapes of the state of a task that is not pruned. Raises `BadAnswer`."""
    # With false shapes an honest private state would seem forged, and its rejection would publish plaintext.
    program = read_first(client.read, spec.program)
    if program is None:
        raise BadAnswer(f"the node has no program {spec.program.hex()}; use another node")
    return training.proof.state_layout(check_bytes(program))


def kept_folder() -> Path:
    """Return the directory of the final states that this machine keeps, with one folder per task."""
    return data_path("results")


def keep_end(task_id: bytes, root: bytes, state: Tensors) -> None:
    """Keep a task's final state where `fetch_end` finds it, readable only by this user: the task may be private."""
    kept_folder().mkdir(parents=True, exist_ok=True)
    kept_folder().chmod(0o700)
    training.tensor_files.write_tensors(_state_file(task_id, root), state)


def forget_end(task_id: bytes) -> None:
    """Delete what is kept of a task's final state."""
    shutil.rmtree(kept_folder() / task_id.hex(), ignore_errors=True)


def _state_file(task_id: bytes, root: bytes) -> Path:
    return kept_folder() / task_id.hex() / f"{root.hex()}.safetensors"


@dataclass(frozen=True)
class _CachedBlobs:
    """A node's blobs, with the local copies of one task's blobs as a cache."""

    client: Client
    task_id: bytes
    stores_downloads: bool
    may_map: bool = False

    def get_blob(self, root: bytes, max_bytes: int = 2**40) -> bytes:
        from solvent.ml.workers.inputs.start_state import fetch_cached

        folder = kept_folder() / self.task_id.hex()
        if self.stores_downloads or (folder / root.hex()).exists():
            with suppress(OSError):  # a full disk must not keep the model from a program that holds it in memory
                return fetch_cached(self.client, root, max_bytes, folder)
        return self.client.get_blob(root, max_bytes)

    def read_blob(self, root: bytes, max_bytes: int, read: Callable[[bytes | memoryview], T]) -> T:
        """Read a state file as `transfers.read_blob` does, from its local copy if that is intact."""
        from solvent.ml.training.uncached_files import map_uncached

        path = kept_folder() / self.task_id.hex() / root.hex()
        open_file = map_uncached if self.may_map else training.tensor_files.read_file
        with suppress(OSError, training.tensors.ArtifactError):
            if path.stat().st_size <= max_bytes:
                return read(open_file(path))
        delete_abandoned(path)
        if self.stores_downloads and self.may_map:
            with suppress(OSError):  # as in `get_blob`
                # A full disk forces a second download, which may take too long and cause a demand on chain.
                if shutil.disk_usage(path.parent).free >= max_bytes:
                    return training.transfers.save_state_file(self.client, root, path, max_bytes, read)

        def read_and_keep(content: bytes | memoryview) -> T:
            state = read(content)
            if self.stores_downloads or path.exists():
                with suppress(OSError):  # as in `get_blob`
                    write_pieces(path, [content], is_cached=False)
            return state

        return training.transfers.read_blob(self.client, root, max_bytes, read_and_keep)

    def put_blob(self, data: bytes | Path, seed: bytes, root: bytes | None = None) -> bytes:
        return self.client.put_blob(data, seed, root)

    def save_blob(self, root: bytes, path: Path, max_bytes: int = 2**40) -> None:
        self.client.save_blob(root, path, max_bytes)


def _read_uploaded(task_id: bytes) -> Tensors:
    """Read those of a task's uploaded weights that are still on this machine."""
    bundle = kept_bundle(task_id)
    try:
        return bundle.start if bundle else {}
    except (OSError, training.tensors.ArtifactError):
        return {}
