"""Where a call of `solvent.train` starts: the earlier paid task whose result its objects hold.

The calls of a loop have the same code, data and settings. Only the weights and the optimizer state that they start
from tell them apart. After a restart each call loads the same result again, so the next one is recognised too.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, replace
from functools import cache, partial
from pathlib import Path

from torch import nn

from solvent.client import Client
from solvent.machine.atomic_files import write_atomically
from solvent.ml.backend.inputs.kept_bundles import tasks_folder
from solvent.ml.backend.objects.digests import ROOTS_PREFIX, digest_weight_roots, digest_weights
from solvent.ml.backend.objects.origin import (
    Origin,
    StateDigests,
    get_loaded,
    remember_loaded,
    was_advanced,
)
from solvent.ml.submitter import migrations
from solvent.ml.submitter.accounting.task_names import read_note, read_notes, read_record, write_note
from solvent.runtime.pallets import tasks

OPTIMIZER_FILE = "optimizer.txt"
"""The file in a task's folder with the digest of the optimizer state that was loaded from the task."""
INTERIM_ROOT_FILE = "interim-root.txt"
"""The file in a task's folder with the final state root of the proof that was loaded, if that could be refuted."""
DELETED_FILE = "deleted.txt"
"""The file in a task's folder that says that its final state was deleted, since its trainer did not keep it."""
_EVER_LOADED: dict[bytes, int] = {}
"""The tasks that this process has loaded, each with the `id` of the first model that got its result."""


def find_origin(client: Client | None, model: nn.Module) -> Origin:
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
    settled.sort(key=lambda task_id: task_id != get_loaded(model))
    return Origin(weights, tuple(settled), is_trained=bool(settled) or was_advanced(model))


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
    remember_loaded(model, task_id)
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


def remember_checkpoint(task_id: bytes, step: int, digests: StateDigests) -> None:
    """Store the digests of the state that was loaded from the middle of a task."""
    migrations.CHECKPOINT_DIGESTS.write(_checkpoint_file(task_id, step), asdict(digests))


def read_checkpoint_digests(task_id: bytes, step: int) -> StateDigests | None:
    """Return what `remember_checkpoint` stored, if anything."""
    return read_record(_checkpoint_file(task_id, step), StateDigests, migrations.CHECKPOINT_DIGESTS)


def _checkpoint_file(task_id: bytes, step: int) -> Path:
    return tasks_folder() / task_id.hex() / f"step-{step}.json"
