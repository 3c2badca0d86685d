"""The seed that holds under a ``name``, so that a script resumes although it draws a new seed at each start.

It must be known before the batches are recorded: under another seed they would be other data.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.client import Client
from solvent.ml.submitter.accounting.budget import has_calls_in_mempool
from solvent.ml.submitter.accounting.task_names import TASK_ID, Note
from solvent.ml.submitter.train_call.reuse.stored_tasks import (
    list_series,
    read_chain_notes,
    read_fingerprint,
    read_live_task,
    read_named_notes,
    was_delivered,
)
from solvent.runtime.pallets import tasks

_HELD: dict[tuple[str, int], int | None] = {}
"""By name and the script's seed, the seed of this process's latest call. A loop's unpaid calls continue with it."""


def choose_first_seed(client: Client, signer: bytes, name: str, seed: int, has_checkpoint: bool) -> int | None:
    """Return the seed of an interrupted training with this ``name``, or of the task with that id; else ``seed``.

    A call that ``has_checkpoint`` continues the training also if that was delivered.
    """
    notes = read_named_notes(client, name)
    if not has_checkpoint and not TASK_ID.fullmatch(name):
        notes = _drop_delivered(notes, seed)
    paid_seeds = _list_paid_seeds(client, signer, notes)
    _HELD[name, seed] = _choose(paid_seeds, seed, default=seed)
    return _HELD[name, seed]


def choose_later_seed(
    client: Client, signer: bytes, name: str, seed: int, start_digest: str, checkpoint_tasks: Sequence[bytes]
) -> int | None:
    """Do as `choose_first_seed` for a loop's later call, which starts from the weights with this digest.

    :param checkpoint_tasks: the tasks that produced those weights, if the call resumes a trainer's checkpoint.
    """
    task_ids = list_series(name)
    series = {task_id: note for task_id, note in read_chain_notes(client).items() if task_id in task_ids}
    same_start = {
        task_id: note for task_id, note in series.items() if read_fingerprint(task_id).origin.startswith(start_digest)
    }
    interrupted = {task_id: note for task_id, note in series.items() if task_id in checkpoint_tasks}
    loop_seed = _HELD.get((name, seed), seed)
    same_start = _drop_delivered(same_start, seed, loop_seed)
    paid_seeds = _list_paid_seeds(client, signer, same_start) or _list_paid_seeds(client, signer, interrupted)
    _HELD[name, seed] = _choose(paid_seeds, seed, default=loop_seed)
    return _HELD[name, seed]


def _drop_delivered(notes: dict[bytes, Note], *own_seeds: int | None) -> dict[bytes, Note]:
    """Leave out the delivered trainings of other seeds: a script that has got its model does not restart."""
    return {
        task_id: note
        for task_id, note in notes.items()
        if read_fingerprint(task_id).seed in own_seeds or not was_delivered(task_id)
    }


def _choose(paid_seeds: Sequence[int | None], seed: int, default: int | None) -> int | None:
    return seed if seed in paid_seeds else next(iter(paid_seeds), default)


def _list_paid_seeds(client: Client, signer: bytes, notes: dict[bytes, Note]) -> list[int | None]:
    """Return the script's seed for each task that is alive or may still arrive; None if its script had none."""
    seeds = []
    for task_id, note in notes.items():
        fingerprint = read_fingerprint(task_id)
        if not fingerprint.has_derived_seed:  # such a task matches any seed
            continue
        is_missing = client.read(tasks.TASKS, task_id) is None
        may_arrive = is_missing and not note.model and has_calls_in_mempool(client, signer)
        if may_arrive or read_live_task(client, task_id):
            seeds.append(fingerprint.seed)
    return seeds
