"""Whether the chain shows that a worker has taken a job on a task. Only its own call counts, not a draw."""

from __future__ import annotations

from solvent.ml.workers.service.open_disputes import has_opened_dispute
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import profiles, proofs, tasks
from solvent.runtime.pallets.profiles.storage import AT_WORK
from solvent.runtime.pallets.proofs.storage import DRAWN, REPLACED
from solvent.runtime.pallets.tasks.storage import ASSIGNED, OVER


def has_accepted(session: Session, task_id: bytes) -> bool:
    """Return whether this account has agreed to train, audit or profile a task, or has opened a dispute in it."""
    task: tasks.Task | None = session.chain.read(tasks.TASKS, task_id)
    if task is None:
        return False
    if task.solver == session.account and task.status not in (ASSIGNED, *OVER):
        return True
    return _audits(session, task_id) or _profiles(session, task_id) or has_opened_dispute(session, task_id)


def _audits(session: Session, task_id: bytes) -> bool:
    board: proofs.Board | None = session.chain.read(proofs.AUDITS, task_id)
    audits = board.audits if board else ()
    return any(audit.verifier == session.account and audit.status not in (DRAWN, REPLACED) for audit in audits)


def _profiles(session: Session, task_id: bytes) -> bool:
    profile = session.chain.read(profiles.PROFILES, profiles.ProfileKey(task_id, session.account))
    return profile is not None and profile.status in AT_WORK and profile.status != profiles.DRAWN
