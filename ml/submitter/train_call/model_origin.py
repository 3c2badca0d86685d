"""Where a call of `solvent.train` starts: the earlier task whose result its objects hold, and its recording's seed.

The rounds of a loop have the same code, data and settings. Only the weights and the optimizer state that they start
from tell them apart. After a restart each round loads the same result again, so the next one is recognised too.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from weakref import WeakSet

import torch
from torch import nn

from solvent.client import Client
from solvent.ml.submitter.engine.journal import Journal, list_runs
from solvent.ml.submitter.engine.task_names import read_note, read_notes, write_note
from solvent.ml.submitter.inputs.task_files import tasks_folder
from solvent.ml.submitter.train_call.user_objects import digest_of
from solvent.ml.training.atomic_files import write_atomically
from solvent.runtime.pallets import tasks

OPTIMIZER_FILE = "optimizer.txt"
"""Beside a task's note: the digest of the optimizer state that was loaded from it."""
_ADVANCED = WeakSet[nn.Module]()
"""The models that a call has advanced in this process. They train further even if the user has edited them since."""


@dataclass(frozen=True)
class Origin:
    """The digest of a model's ``weights``, and the settled tasks that produced them, the latest first."""

    weights: str
    tasks: tuple[bytes, ...]
    is_trained: bool
    """Whether an earlier call has trained this model."""

    @classmethod
    def of(cls, client: Client, model: nn.Module) -> Origin:
        """Look a model up among this machine's tasks. A development chain may have lost some."""
        weights = digest_of(model)
        found = ((task, client.read(tasks.TASKS, task)) for task, note in read_notes() if note.model == weights)
        settled = tuple(task for task, record in found if record is not None and record.status == "settled")
        return cls(weights, settled, bool(settled) or model in _ADVANCED)

    @property
    def task(self) -> bytes | None:
        """The latest task that produced the weights."""
        return self.tasks[0] if self.tasks else None

    def find_whole(self, optimizer: str) -> bytes | None:
        """Return the task that also produced the optimizer state with this digest."""
        return next((task for task in self.tasks if has_optimizer_state(task, optimizer)), None)


def has_optimizer_state(task_id: bytes, digest: str) -> bool:
    """Return whether the optimizer state that was loaded from a task has this digest."""
    try:
        return (tasks_folder() / task_id.hex() / OPTIMIZER_FILE).read_text("ascii") == digest
    except OSError:
        return False


def remember_result(task: bytes, model: nn.Module, optimizer: str = "") -> None:
    """Note that a model holds a task's result and, with the digest of its state, that the optimizer does too."""
    if (note := read_note(task)) is not None:
        write_note(task, replace(note, model=digest_of(model)))
    if optimizer:
        write_atomically(tasks_folder() / task.hex() / OPTIMIZER_FILE, optimizer.encode())


def remember_advanced(model: nn.Module) -> None:
    """Note that the next call with this model is another round."""
    _ADVANCED.add(model)


@dataclass(frozen=True)
class RecordingSeed:
    """The seed under which a call's batches are recorded, and the ``key`` by which a repeated call finds it."""

    key: str
    value: int
    is_named: bool
    offset: int = 0
    """What a later round adds to the first round's seed."""

    @classmethod
    def choose(cls, model: nn.Module, start: str, name: str | None, given: int | None) -> RecordingSeed:
        """Return the ``given`` seed, else that of an earlier call, else PyTorch's. ``start`` tells rounds apart."""
        shapes = [(key, tuple(one.shape)) for key, one in model.named_parameters()]
        key = hashlib.blake2b(repr((shapes, start)).encode(), digest_size=16).hexdigest()
        runs = [run for run in reversed(list_runs().values()) if run.extras.get("recording") == key]
        if name is None:  # every such call takes the same seed, whatever was named in between
            runs.sort(key=lambda run: bool(run.extras["named"]))
        earlier = next((int(run.extras["seed"]) for run in runs if name is None or name in _list_names(run)), None)
        offset = int(key, 16) if start else 0
        if given is None and earlier is not None:
            return cls(key, earlier, name is not None, offset)
        first = torch.initial_seed() if given is None else given
        return cls(key, (first + offset) % 2**63, name is not None, offset)

    @property
    def first(self) -> int:
        """The seed of the first round."""
        return (self.value - self.offset) % 2**63

    @property
    def extras(self) -> dict[str, str]:
        """The entries for the run's journal."""
        return {"recording": self.key, "seed": str(self.value), "named": "yes" if self.is_named else ""}


def _list_names(run: Journal) -> list[str]:
    return [run.name, *(f"0x{entry.task.hex()}" for entry in run.entries)]
