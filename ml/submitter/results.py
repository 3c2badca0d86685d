"""What a settled task leaves: the state in which its training ended, and the model in it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from solvent.client import Client
from solvent.ml.progress import stage
from solvent.ml.submitter.errors import DoesNotFit, NoResult
from solvent.ml.submitter.files import kept_bundle
from solvent.ml.submitter.private import readable_blobs
from solvent.ml.submitter.snapshots import take_snapshot
from solvent.runtime.pallets import groups, proofs, tasks
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.storage import AUDITING, DISPUTED, PROVED, SETTLED

if TYPE_CHECKING:
    import torch

    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Layout, Tensors

Module = TypeVar("Module", bound="torch.nn.Module")
MODEL = "model."
"""What stands before the names of a model's tensors in a training state."""
SCORED = 16
"""Batches whose loss is computed where a model has no accuracy: each takes as long as a step."""
PROVEN = (PROVED, AUDITING, DISPUTED, SETTLED)
"""A task has an end from which others can go on in these."""


@dataclass(frozen=True)
class Trained:
    """The state in which the task ``name`` ended, optimizer and all. ``bundle`` scores it, where there is one."""

    name: bytes
    state: Tensors
    bundle: Bundle | None

    def model(self) -> dict[str, torch.Tensor]:
        """The model's parameters and buffers, under their names in PyTorch."""
        import torch

        trained = {name.removeprefix(MODEL): array for name, array in self.state.items() if name.startswith(MODEL)}
        whole = self.bundle.complete(trained) if self.bundle else trained
        return {name: torch.tensor(array) for name, array in whole.items()}

    def load_into(self, module: Module) -> Module:
        """Give a module like the one that was trained what it has learned, and return it. Raises `DoesNotFit`."""
        import torch

        own = {**dict(module.named_parameters()), **dict(module.named_buffers())}
        trained = self.model()
        for name in sorted({*own, *trained}):
            here, there = (tuple(found[name].shape) if name in found else None for found in (own, trained))
            if here != there:
                raise DoesNotFit(
                    f"{name!r} is {_describe(here)} in this {type(module).__name__}, and {_describe(there)} in the "
                    f"model of task 0x{self.name.hex()}; build the module as its task file does"
                )
        with torch.no_grad():
            for name, tensor in own.items():
                tensor.copy_(trained[name])
        return module

    def save(self, path: Path | str) -> None:
        """Write the model to a safetensors file."""
        from solvent.ml.training.atomic_files import write_atomically
        from solvent.ml.training.tensor_files import encode_tensors

        model = {name: array for name, array in self.state.items() if name.startswith(MODEL)}
        write_atomically(Path(path), encode_tensors(self.bundle.export(self.state) if self.bundle else model))

    def accuracy(self, threads: int = 1) -> float | None:
        """The part of the test set that the model classifies rightly, if that is known here."""
        return self.bundle.accuracy(self.state, threads) if self.bundle else None


def _describe(shape: tuple[int, ...] | None) -> str:
    return "missing" if shape is None else f"of shape {list(shape)}"


def fetch_trained(client: Client, name: bytes, have: Tensors | None = None) -> Trained:
    """What a settled task's training ended in, with the bundle that was kept at submission. What one may ``have`` of
    it is not fetched. Raises `SolventError`."""
    state, bundle = fetch_final_state(client, name, have), kept_bundle(name)
    _require_whole(client, name, bundle)
    return Trained(name, state, bundle)


def _require_whole(client: Client, name: bytes, bundle: Bundle | None) -> None:
    """Raises `ArtifactError` where a task's model makes sense only with what lies elsewhere."""
    from solvent.ml.training.bundle import require_nothing_at_home

    if bundle is None:
        require_nothing_at_home(take_snapshot(client, name).task.spec.data.fields)


class Result(NamedTuple):
    """A model that was written: its number of ``tensors``, and its accuracy on the test set or, where that has no
    classes, its loss on some of it."""

    accuracy: float | None
    loss: float | None
    tensors: int


def fetch_result(
    client: Client, name: bytes, bundle: Bundle | None, out: Path, threads: int = 1, whole: Path | None = None
) -> Result:
    """Fetch the settled model and write it, and the ``whole`` state where that is asked for. Raises `SolventError`."""
    from solvent.ml.training.atomic_files import write_atomically
    from solvent.ml.training.tensor_files import encode_tensors

    state = fetch_final_state(client, name)
    _require_whole(client, name, bundle)
    model = bundle.export(state) if bundle else {key: state[key] for key in state if key.startswith(MODEL)}
    write_atomically(out, encode_tensors(model))
    if whole is not None:
        write_atomically(whole, encode_tensors(state))
    accuracy = bundle.accuracy(state, threads) if bundle else None
    loss = bundle.held_out_loss(state, threads, SCORED) if bundle and accuracy is None else None
    return Result(accuracy, loss, len(model))


def fetch_final_state(client: Client, name: bytes, have: Tensors | None = None) -> Tensors:
    """The state that a settled task ended in, checked against the chain. Raises `SolventError`."""
    record = take_snapshot(client, name).task
    if record.status != "settled":
        raise NoResult(f"task {name.hex()} is {record.status}; there is a model once it is settled")
    end = find_end(client, name)
    if end is None:
        raise NoResult(f"task {name.hex()} is settled, and the chain does not say where its model is")
    with stage("downloading the trained state"):
        return fetch_end(client, name, end, have)[0]


class End(NamedTuple):
    """Where the ``manifest`` of a task's proof is, the root of the state in which it ended, and if that is final."""

    manifest: bytes
    root: bytes
    is_settled: bool


class Base(NamedTuple):
    """A task that is merged, the state in which it ended, and the roots of the tensors of that."""

    task: bytes
    end: Tensors
    roots: Mapping[str, bytes]


def find_end(client: Client, name: bytes) -> End | None:
    """How a task ended by the proof that stands, settled or not; None without any."""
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
    """The state in which a task ended by a proof, settled or not, and the roots of its tensors. Frozen ones are read
    only, and not fetched where one does ``have`` them, by default among those that the task brought from this machine.
    Only the ``layout`` tells that an end which is not settled is a state of this task. Raises `SolventError`."""
    from solvent.ml.privacy.packs import fetch_elsewhere
    from solvent.ml.training.proof import fetch_hashed

    readers: groups.Readers | None = client.read(groups.READERS, name)
    sealed = readers.start if readers is not None else ()
    find = partial(fetch_elsewhere, client, sealed, lambda: _read_brought(name) if have is None else have)
    return fetch_hashed(readable_blobs(client, name), end.manifest, name, end.root, find, layout)


def _read_brought(name: bytes) -> Tensors:
    """The weights that a task brought, as far as they still lie here."""
    from solvent.ml.training.tensors import ArtifactError

    bundle = kept_bundle(name)
    try:
        return bundle.start if bundle else {}
    except (OSError, ArtifactError):
        return {}


def is_audited(client: Client, name: bytes) -> bool:
    """Whether verifiers have audited the training that a settled task paid for."""
    board, left = client.read(proofs.AUDITS, name), client.read(proofs.RESULTS, name)
    return left.audited if board is None and left is not None else board is not None and not proofs.is_unaudited(board)
