"""Resting tasks: those that have waited a week for verifiers, lock no stake any more, and ask nothing of the worker.

Such a task may never end, and only a fee depends on it. So it has no reservation and no duties, its files give way to
new tasks, and a worker that finishes does not wait for it. If its proof is contested, it *wakes* as soon as there is
room, and the worker recovers what was deleted. Waking never exceeds the limits, which would endanger jobs with stakes.
"""

from __future__ import annotations

from solvent.ml.workers.inputs.task_inputs import admit_task
from solvent.ml.workers.outage.obligations import is_resting
from solvent.ml.workers.proved_task import TaskEntry
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import proofs, tasks, workers


def list_unstaked(session: Session, role: str) -> tuple[bytes, ...]:
    """Return the open tasks that no longer lock this worker's stake."""
    return session.chain.read(proofs.UNSTAKED, (session.account, role)) or ()


def list_resting(session: Session, role: str) -> set[bytes]:
    """Return those of them that nobody contests."""
    unstaked = list_unstaked(session, role)
    session.prefetch(tasks.TASKS, unstaked)
    session.prefetch(proofs.AUDITS, unstaked)
    return {task_id for task_id in unstaked if is_resting(session.chain.read, session.account, role, task_id)}


def wake(session: Session, role: str, entry: TaskEntry) -> None:
    """Reserve room for a task that has rested, within the limits. Raises `NoRoom`."""
    if entry.id not in session.reservations.held and entry.id in list_unstaked(session, role):
        admit_task(session, entry.id, entry.spec, trains=role == workers.SOLVER, is_taken=False)
