"""Where a call of `solvent.train` starts: the earlier task whose result its objects hold, and its recording's seed.

The calls of a loop have the same code, data and settings. Only the weights and the optimizer state that they start
from tell them apart. After a restart each call loads the same result again, so the next one is recognised too.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from functools import cache, partial
from pathlib import Path
from weakref import WeakKeyDictionary, WeakSet

import torch
from torch import nn

from solvent.client import Client
from solvent.machine.atomic_files import write_atomically
from solvent.ml.backend.objects.user_objects import ROOTS_PREFIX, digest_weight_roots, digest_weights
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.submitter import migrations
from solvent.ml.submitter.accounting.journal import Journal, list_runs
from solvent.ml.submitter.accounting.task_names import read_note, read_notes, read_record, write_note
from solvent.ml.submitter.tasks.task_files import tasks_folder
from solvent.ml.submitter.train_call.reuse.fingerprint import FIRST_CALL
from solvent.ml.submitter.train_call.reuse.seeds import CHOSEN_SEEDS
from solvent.runtime.pallets import tasks

OPTIMIZER_FILE = "optimizer.txt"
"""The file in a task's folder with the digest of the optimizer state that was loaded from the task."""
INTERIM_ROOT_FILE = "interim-root.txt"
"""The file in a task's folder with the final state root of the proof that was loaded, if that could be refuted."""
DELETED_FILE = "deleted.txt"
"""The file in a task's folder that says that its final state was deleted, since its trainer did not keep it."""
SEED_MODULUS = 2**63
_ADVANCED = WeakSet[nn.Module]()
"""The models that a call has advanced in this process. They train further even if the user has edited them since."""
_LOADED = WeakKeyDictionary[nn.Module, bytes]()
"""The task whose result a model got last. A seeded script has the same result under every name and account."""
_EVER_LOADED: dict[bytes, int] = {}
"""The tasks that this process has loaded, each with the `id` of the first model that got its result."""


@dataclass(frozen=True)
class Origin:
    """Where a model's weights come from."""

    weights: str
    """Their `digest_weight_roots`."""
    tasks: tuple[bytes, ...]
    """The settled tasks that produced them: the one that they were loaded from, and then the latest first."""
    is_trained: bool
    """Whether an earlier call has trained this model."""

    @classmethod
    def of(cls, client: Client | None, model: nn.Module) -> Origin:
        """Look a model up among this machine's tasks. Without a ``client``, each that was loaded counts as settled."""
        weights = digest_weight_roots(model)
        digest_bytes = cache(partial(digest_weights, model))
        settled = []
        for task_id, note in read_notes():
            hashes_bytes = bool(note.model) and not note.model.startswith(ROOTS_PREFIX)
            if note.model != (digest_bytes() if hashes_bytes else weights):
                continue
            if client is None or _has_settled_as_loaded(client, task_id):
                settled.append(task_id)
        settled.sort(key=lambda task_id: task_id != _LOADED.get(model))
        return cls(weights, tuple(settled), is_trained=bool(settled) or model in _ADVANCED)

    @property
    def task(self) -> bytes | None:
        """The first of the `tasks`, if there is one."""
        return self.tasks[0] if self.tasks else None

    def find_full_state(self, optimizer_digest: str) -> bytes | None:
        """Return the task that produced both the weights and the optimizer state with this digest."""
        return next((task_id for task_id in self.tasks if has_optimizer_state(task_id, optimizer_digest)), None)


def remember_interim_root(task_id: bytes, root: bytes) -> None:
    """Store the final state root of the proof that `remember_result` was called for, before that proof has settled."""
    write_atomically(tasks_folder() / task_id.hex() / INTERIM_ROOT_FILE, root.hex().encode())


def remember_deleted(task_id: bytes) -> None:
    """Store that a task's final state is no longer kept."""
    write_atomically(tasks_folder() / task_id.hex() / DELETED_FILE, b"")


def remember_restored(task_id: bytes) -> None:
    """Undo `remember_deleted`."""
    (tasks_folder() / task_id.hex() / DELETED_FILE).unlink(missing_ok=True)


def is_state_deleted(task_id: bytes) -> bool:
    """Return whether this machine has deleted a task's final state. Nodes need not have it either."""
    return (tasks_folder() / task_id.hex() / DELETED_FILE).exists()


def _has_settled_as_loaded(client: Client, task_id: bytes) -> bool:
    task = client.read(tasks.TASKS, task_id)  # a development chain may have lost it
    return task is not None and task.status == tasks.TaskStatus.SETTLED and not _was_refuted(task_id, task)


def _was_refuted(task_id: bytes, settled: tasks.Task) -> bool:
    """Return whether a task has settled with another solver's state than the one that was loaded from it."""
    try:
        return (tasks_folder() / task_id.hex() / INTERIM_ROOT_FILE).read_text("ascii") != settled.final_root.hex()
    except OSError:
        return False


def has_optimizer_state(task_id: bytes, digest: str) -> bool:
    """Return whether the optimizer state that was loaded from a task has this digest."""
    try:
        return (tasks_folder() / task_id.hex() / OPTIMIZER_FILE).read_text("ascii") == digest
    except OSError:
        return False


def remember_result(
    task_id: bytes, model: nn.Module, optimizer: str = "", known: Mapping[int, bytes] | None = None
) -> None:
    """Store the digest of the weights that were loaded from a task, and any digest of its ``optimizer``'s state.

    ``known`` is as in `digest_weight_roots`.
    """
    _LOADED[model] = task_id
    _EVER_LOADED.setdefault(task_id, id(model))
    note = read_note(task_id)
    if note is not None:
        write_note(task_id, replace(note, model=digest_weight_roots(model, known)))
    if optimizer:
        write_atomically(tasks_folder() / task_id.hex() / OPTIMIZER_FILE, optimizer.encode())


@contextmanager
def forgetting_loads_on_error(model: nn.Module) -> Iterator[None]:
    """If this block fails, take back what it loaded into a model. The repeated call then wants no second model."""
    earlier = set(_EVER_LOADED)
    try:
        yield
    except BaseException:
        for task_id in _EVER_LOADED.keys() - earlier:
            if _EVER_LOADED[task_id] == id(model):  # another thread's call may have loaded some
                del _EVER_LOADED[task_id]
        raise


def was_loaded_by_this_process(task_id: bytes) -> bool:
    """Return whether this process has called `remember_result` for a task."""
    return task_id in _EVER_LOADED


@dataclass(frozen=True)
class StateDigests:
    """The digests of a model's ``weights`` and of its ``optimizer``'s state. The fields' names are stored."""

    weights: str
    optimizer: str


def remember_checkpoint(task_id: bytes, step: int, digests: StateDigests) -> None:
    """Store the digests of the state that was loaded from the middle of a task."""
    migrations.CHECKPOINT_DIGESTS.write(_checkpoint_file(task_id, step), asdict(digests))


def read_checkpoint_digests(task_id: bytes, step: int) -> StateDigests | None:
    """Return what `remember_checkpoint` stored, if anything."""
    return read_record(_checkpoint_file(task_id, step), StateDigests, migrations.CHECKPOINT_DIGESTS)


def _checkpoint_file(task_id: bytes, step: int) -> Path:
    return tasks_folder() / task_id.hex() / f"step-{step}.json"


def was_trained_by_this_process(model: nn.Module) -> bool:
    """Return whether a call has trained this very object."""
    return model in _ADVANCED or model in _LOADED


def remember_advanced(model: nn.Module) -> None:
    """Make the next call with this model train further."""
    _ADVANCED.add(model)


@dataclass(frozen=True)
class RecordingSeed:
    """The seed under which a call's batches are recorded, and the ``key`` by which a repeated call finds it.

    After a restart an unseeded script has another seed. Shuffled with that, it would have other data, and pay again.
    """

    key: str
    value: int
    is_named: bool
    offset: int = 0
    """What a loop's later call adds to its first call's seed."""
    position: int = 0
    """Where in the seed's stream a trainer's batches begin."""

    @classmethod
    def choose(cls, model: nn.Module, start_weights: str, name: str | None, user_seed: int | None) -> RecordingSeed:
        """Return the user's seed, else that of an earlier call, else PyTorch's.

        :param start_weights: the digest of the weights that a loop's later call starts from, or `FIRST_CALL`.
        """
        shapes = [(tensor_name, tuple(tensor.shape)) for tensor_name, tensor in model.named_parameters()]
        key = hashlib.blake2b(repr((shapes, start_weights)).encode(), digest_size=16).hexdigest()
        offset = 0 if start_weights == FIRST_CALL else int(key, 16)
        position = 0
        if user_seed is not None:
            value = (user_seed + offset) % SEED_MODULUS
        elif earlier_runs := list_recorded_runs(key, name):
            value = int(earlier_runs[0].extras["seed"])
            position = read_position(earlier_runs[0])
        else:
            value = (torch.initial_seed() + offset) % SEED_MODULUS
        return cls(key, value, is_named=name is not None, offset=offset, position=position)

    def following(self, loop: LibraryLoop) -> RecordingSeed:
        """Return this seed at the position where a trainer's own call would begin, if the script has set it."""
        return replace(self, position=loop.find_position(self.value)) if self.value < CHOSEN_SEEDS else self

    @property
    def first(self) -> int:
        """The seed of a loop's first call."""
        return (self.value - self.offset) % SEED_MODULUS

    @property
    def extras(self) -> dict[str, str]:
        """The entries for the run's journal."""
        named = "yes" if self.is_named else ""
        return {"recording": self.key, "seed": str(self.value), "position": str(self.position), "named": named}

    def list_earlier_positions(self, name: str | None) -> list[int]:
        """Return the positions from which this training may have been paid for, unless that is only its own.

        A notebook's cell that runs again finds the generator further on. Each position costs a compilation, so these
        are only the latest run's, and the start of the stream, where runs without a stored position began. If a run
        began at this one, it comes first: the latest run of a restarted script may be that of a later call.
        """
        runs = [journal for journal in list_recorded_runs(self.key, name) if int(journal.extras["seed"]) == self.value]
        latest = sorted(runs, key=lambda journal: journal.created)[-1:]
        unmarked = [journal for journal in runs if "position" not in journal.extras]
        positions = dict.fromkeys(read_position(journal) for journal in (*latest, *unmarked))
        others = [position for position in positions if position != self.position]
        return [self.position, *others] if others and self.position in map(read_position, runs) else others


def read_position(journal: Journal) -> int:
    """Return the `RecordingSeed.position` of a run."""
    return int(journal.extras.get("position", 0))


def list_recorded_runs(key: str, name: str | None) -> list[Journal]:
    """Return the runs with a `RecordingSeed.key`, and with this ``name`` if there is one, the oldest first."""
    journals = [journal for journal in reversed(list_runs().values()) if journal.extras.get("recording") == key]
    if name is None:  # unnamed runs first: every unnamed call takes the same seed, whatever was named in between
        journals.sort(key=lambda journal: bool(journal.extras["named"]))
    else:
        journals = [journal for journal in journals if name in _list_names(journal)]
    return journals


def _list_names(journal: Journal) -> list[str]:
    """Return what a user may call a run: its names, and the ids of its tasks."""
    return [journal.name, journal.former_name, *(f"0x{entry.task.hex()}" for entry in journal.entries)]
