"""A task's result: its final training state, and the model in it."""

from __future__ import annotations

import shutil
import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from solvent.certificates.records import list_bases
from solvent.certificates.weights import name_model
from solvent.client import Client
from solvent.formats.model_format import PLAIN, ModelFormat, find_format
from solvent.machine.directories import data_path
from solvent.ml import training
from solvent.ml.progress import transferring
from solvent.ml.submitter.engine.snapshots import take_snapshot
from solvent.ml.submitter.errors import IncompatibleStart, NoResult
from solvent.ml.submitter.inputs.private_tasks import readable_blobs
from solvent.ml.submitter.inputs.task_files import kept_bundle
from solvent.runtime.pallets import groups, proofs, tasks
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.storage import AUDITING, DISPUTED, PROVED, SETTLED

if TYPE_CHECKING:
    import numpy as np
    import torch

    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Layout, Tensors

Module = TypeVar("Module", bound="torch.nn.Module")
MODEL = "model."
"""What stands before the names of a model's tensors in a training state."""
SCORED = 16
"""Batches whose loss is computed where a model has no accuracy: each takes as long as a step."""
PROVEN = (PROVED, AUDITING, DISPUTED, SETTLED)
"""The statuses in which a task has a final state that others can start from."""


@dataclass(frozen=True)
class Trained:
    """The final state of the task with id ``name``, with the optimizer. ``bundle`` scores it, if it is here."""

    name: bytes
    state: Tensors
    bundle: Bundle | None
    model_format: ModelFormat = PLAIN
    """How the model is saved, for when there is no ``bundle``."""

    def model(self) -> dict[str, torch.Tensor]:
        """Return the model's parameters and buffers by their PyTorch names. Frozen ones keep their dtype."""
        return {name: _to_torch(*found) for name, found in self._stored().items()}

    def _stored(self) -> dict[str, tuple[np.ndarray, str]]:
        """Return each of the model's tensors as the state has it, with its half-precision format, if any."""
        trained = {name.removeprefix(MODEL): array for name, array in self.state.items() if name.startswith(MODEL)}
        whole = self.bundle.complete(trained) if self.bundle else trained
        names = {name: training.tensors.split_tensor_name(name, array) for name, array in whole.items()}
        return {plain: (whole[name], suffix) for name, (plain, suffix) in names.items()}

    def load_into(self, module: Module) -> Module:
        """Copy the trained weights into ``module``, which keeps its dtypes, and return it.

        :raises IncompatibleStart: if names or shapes differ.
        """
        import torch

        own = {**dict(module.named_parameters()), **dict(module.named_buffers())}
        trained = self._stored()
        shapes = {name: array.shape[:-1] if suffix else array.shape for name, (array, suffix) in trained.items()}
        for name in sorted({*own, *trained}):
            here, there = tuple(own[name].shape) if name in own else None, shapes.get(name)
            if here != there:
                raise IncompatibleStart(
                    f"{name!r} is {_describe(here)} in this {type(module).__name__}, and {_describe(there)} in the "
                    f"model of task 0x{self.name.hex()}; build the module as its task file does"
                )
        with torch.no_grad():
            for name, tensor in own.items():
                tensor.copy_(_to_torch(*trained[name]))
        return module

    def save(self, path: Path | str) -> int:
        """Write the model's ``state_dict`` to a safetensors file, and return its number of tensors."""
        if self.bundle:
            model = self.bundle.model_format.select_state_dict(self.bundle.export_stored(self.state))
        else:
            model = self.model_format.select_state_dict({x: self.state[y] for x, y in name_model(self.state).items()})
        training.tensor_files.write_model(Path(path), model)
        return len(model)

    def certify(self, folder: Path | str, client: Client) -> int:
        """Write what ``save_pretrained`` would, the trainer's tokenizer, a certificate and a model card.

        It warns if the tokenizer cannot be found, or if it moved files, such as another task's model, to a backup.

        :returns: The number of tensors.
        """
        return training.saved_models.model_folder.write_model_folder(
            client, self.name, self.state, self.bundle, Path(folder)
        )

    def accuracy(self, threads: int = 1) -> float | None:
        """Return the test accuracy, from 0 to 1; None if this machine has no test set with class labels."""
        return self.bundle.accuracy(self.state, threads) if self.bundle else None

    def loss(self, threads: int = 1) -> float | None:
        """Return the mean loss of the test set's first 16 batches; None if this machine has no test set."""
        return self.bundle.held_out_loss(self.state, threads, SCORED) if self.bundle else None


def _to_torch(array: np.ndarray, suffix: str) -> torch.Tensor:
    import torch

    tensor = torch.tensor(array)
    training.large_arrays.page_out(array)
    return tensor.view({"bf16": torch.bfloat16, "f16": torch.float16}[suffix]).squeeze(-1) if suffix else tensor


def _describe(shape: tuple[int, ...] | None) -> str:
    return "missing" if shape is None else f"of shape {list(shape)}"


def fetch_trained(client: Client, name: bytes, bundle: Bundle | None, have: Tensors | None = None) -> Trained:
    """Download a settled task's result, except frozen weights that are in ``have``. Raises `SolventError`."""
    state = fetch_final_state(client, name, have)
    if bundle is not None:
        return Trained(name, state, bundle)
    training.bundle.require_nothing_at_home(take_snapshot(client, name).task.spec.data.fields)
    return Trained(name, state, None, find_format(_read_inits(client, name), name_model(state)))


def _read_inits(client: Client, name: bytes) -> Iterator[bytes | None]:
    """Yield the init programs of a task and its ancestors, the nearest first; None for one that is pruned."""
    names = [name]
    for one in names:
        if (task := client.read(tasks.TASKS, one)) is not None:
            yield task.spec.init_program and client.read(tasks.PROGRAMS, task.spec.init_program)
            bases = dict(list_bases(task.spec, client.read(proofs.ORIGINS, one) or ()))
            names += [base for base in bases if base not in names]


class Result(NamedTuple):
    """A saved model's test accuracy or, without class labels, its test loss, and its number of tensors."""

    accuracy: float | None
    loss: float | None
    tensors: int


def fetch_result(  # noqa: PLR0913 - the options of `solvent task result`
    client: Client,
    name: bytes,
    bundle: Bundle | None,
    out: Path,
    threads: int = 1,
    whole: Path | None = None,
    folder: Path | None = None,
    discards_earlier: bool = False,
    warn: Callable[[str], None] = warnings.warn,
) -> Result:
    """Write the model to ``out``, or certified to ``folder``, and the ``whole`` state. Raises `SolventError`.

    If neither a bundle nor the task says how the model is saved, ``out`` has the state's names, as in every release.
    ``discards_earlier`` and ``warn`` are those of `write_model_folder`.
    """
    trained = fetch_trained(client, name, bundle)
    if folder is not None:
        write_folder = training.saved_models.model_folder.write_model_folder
        count = write_folder(client, name, trained.state, bundle, folder, discards_earlier, warn)
    elif bundle is None and trained.model_format == PLAIN:
        training.tensor_files.write_model(
            out, model := {key: trained.state[key] for key in name_model(trained.state).values()}
        )
        count = len(model)
    else:
        count = trained.save(out)
    accuracy = trained.accuracy(threads)
    if whole is not None:
        training.tensor_files.write_tensors(whole, trained.state)
    return Result(accuracy, trained.loss(threads) if accuracy is None else None, count)


def fetch_final_state(client: Client, name: bytes, have: Tensors | None = None) -> Tensors:
    """Download a settled task's final state, and verify it against the chain. Raises `SolventError`."""
    record = take_snapshot(client, name).task
    if record.status != "settled":
        raise NoResult(f"task {name.hex()} is {record.status}; there is a model once it is settled")
    end = find_end(client, name)
    if end is None:
        raise NoResult(f"task {name.hex()} is settled, but the chain does not record where its model is")
    return fetch_end(client, name, end, have)[0]


class End(NamedTuple):
    """A proof's end: the location of its ``manifest``, its final state root, and whether it has settled."""

    manifest: bytes
    root: bytes
    is_settled: bool


class Base(NamedTuple):
    """A task that is merged, its final state root, and the roots of that state's tensors."""

    task: bytes
    end: Tensors
    roots: Mapping[str, bytes]


def find_end(client: Client, name: bytes) -> End | None:
    """Return the end of a task's current proof, settled or not; None if it has no proof."""
    record: Task | None = client.read(tasks.TASKS, name)
    if record is None or record.status not in PROVEN:
        return None
    proof = client.read(proofs.PROOFS, name)
    kept = proof or client.read(proofs.RESULTS, name)  # old proofs are forgotten, but for where the model is
    if kept is None:
        return None
    return End(kept.manifest, record.final_root or proof.checkpoints[-1], record.status == SETTLED)


def fetch_end(
    client: Client, name: bytes, end: End, have: Tensors | None = None, layout: Layout | None = None
) -> tuple[Tensors, dict[str, bytes]]:
    """Download a proof's final state and its tensors' roots, except frozen tensors in ``have`` (default: the task's
    upload). An unsettled state is checked against ``layout`` (default: the program's), and is kept on this machine,
    since nobody has to serve it later. Raises `SolventError`."""
    from solvent.ml.privacy.packs import fetch_elsewhere
    from solvent.ml.training.checkpoints.partial_checkpoints import read_hashed

    readers: groups.Readers | None = client.read(groups.READERS, name)
    sealed, blobs = readers.start if readers is not None else (), _KeptBlobs(client, name, not end.is_settled)
    find = partial(fetch_elsewhere, blobs, sealed, lambda: _read_brought(name) if have is None else have)
    with suppress(OSError, training.tensors.ArtifactError):
        return read_hashed(_state_file(name, end.root).read_bytes(), end.root, find, layout)
    if layout is None and not end.is_settled:
        layout = read_layout(client, client.read(tasks.TASKS, name).spec)
    with transferring("downloading the trained state"):
        readable = readable_blobs(client, name, blobs)
        return training.proof.fetch_hashed(readable, end.manifest, name, end.root, find, layout)


def read_layout(client: Client, spec: tasks.TaskSpec) -> Layout:
    """Return the names, dtypes and shapes of the state of a task that is not over."""
    return training.proof.state_layout(check_bytes(client.read(tasks.PROGRAMS, spec.program)))


def kept_folder() -> Path:
    """Return the directory of the final states that were downloaded before settlement, with one folder per task."""
    return data_path("results")


def keep_end(name: bytes, root: bytes, state: Tensors) -> None:
    """Keep a task's final state where `fetch_end` finds it, readable only by this user: the task may be private."""
    kept_folder().mkdir(parents=True, exist_ok=True)
    kept_folder().chmod(0o700)
    training.tensor_files.write_tensors(_state_file(name, root), state)


def forget_end(name: bytes) -> None:
    """Delete what is kept of a task's final state."""
    shutil.rmtree(kept_folder() / name.hex(), ignore_errors=True)


def _state_file(name: bytes, root: bytes) -> Path:
    return kept_folder() / name.hex() / f"{root.hex()}.safetensors"


@dataclass(frozen=True)
class _KeptBlobs:
    """A node's blobs, behind the copies that are kept of a task's. If it ``keeps``, it adds to those."""

    client: Client
    task: bytes
    keeps: bool

    def get_blob(self, root: bytes, max_bytes: int = 2**40) -> bytes:
        from solvent.ml.workers.common.start_state import fetch_cached

        folder = kept_folder() / self.task.hex()
        if self.keeps or (folder / root.hex()).exists():
            with suppress(OSError):  # a full disk must not keep the model from a program that holds it in memory
                return fetch_cached(self.client, root, max_bytes, folder)
        return self.client.get_blob(root, max_bytes)

    def put_blob(self, data: bytes | Path, seed: bytes, root: bytes | None = None) -> bytes:
        return self.client.put_blob(data, seed, root)

    def save_blob(self, root: bytes, path: Path, max_bytes: int = 2**40) -> None:
        self.client.save_blob(root, path, max_bytes)


def _read_brought(name: bytes) -> Tensors:
    """Read those of a task's uploaded weights that are still on this machine."""
    bundle = kept_bundle(name)
    try:
        return bundle.start if bundle else {}
    except (OSError, training.tensors.ArtifactError):
        return {}


def is_audited(client: Client, name: bytes) -> bool:
    """Return whether verifiers audited the training of a settled task."""
    board, left = client.read(proofs.AUDITS, name), client.read(proofs.RESULTS, name)
    return left.audited if board is None and left is not None else board is not None and not proofs.is_unaudited(board)
