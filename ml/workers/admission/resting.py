"""Resting tasks: those that have waited a week for verifiers, lock no stake any more, and ask nothing of the worker.

Such a task may never end, and only a fee depends on it. So it has no reservation and no duties, its files give way to
new tasks, and a worker that finishes does not wait for it. If its proof is contested, it *wakes* as soon as there is
room, and the worker recovers what was deleted. Waking never exceeds the limits, which would endanger jobs with stakes.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.ml.dispute.costs import compute_overhead
from solvent.ml.workers.inputs.task_inputs import TaskInputs, admit_task
from solvent.ml.workers.outage.obligations import is_resting
from solvent.ml.workers.proved_task import TaskEntry
from solvent.ml.workers.resources.limits import NoRoom
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import proofs, tasks


def list_unstaked(session: Session, role: str) -> tuple[bytes, ...]:
    """Return the open tasks that no longer lock this worker's stake."""
    return session.chain.read(proofs.UNSTAKED, (session.account, role)) or ()


def list_resting(session: Session, role: str) -> set[bytes]:
    """Return those of them that nobody contests."""
    unstaked = list_unstaked(session, role)
    session.prefetch(tasks.TASKS, unstaked)
    session.prefetch(proofs.AUDITS, unstaked)
    return {task_id for task_id in unstaked if is_resting(session.chain.read, session.account, role, task_id)}


def must_wake(session: Session, role: str, task_id: bytes) -> bool:
    """Return whether a task has rested, and needs `wake` before any other duty."""
    return task_id not in session.reservations.held and task_id in list_unstaked(session, role)


def wake(
    session: Session, entry: TaskEntry, trains: bool, reserve_more: Callable[[TaskInputs], None] = lambda inputs: None
) -> bool:
    """Reserve all that a task needs, within the limits, or nothing. Raises `NoRoom`.

    It is a job of its own, since it checks the task's programs, and may fail for days.
    """
    task_inputs = admit_task(session, entry.id, entry.spec, trains, is_taken=False)
    try:
        session.reservations.reserve_overhead(entry.id, compute_overhead(task_inputs.workloads))
        reserve_more(task_inputs)
    except NoRoom:
        session.reservations.release(entry.id)
        raise
    return True
