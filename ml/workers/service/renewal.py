"""Renewing a worker's lease, without which the chain counts it as absent and gives its jobs to others."""

from __future__ import annotations

from functools import partial

from solvent.connection.pacing import due_at
from solvent.ml.workers.duties import URGENT
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import workers
from solvent.runtime.pallets.workers import presence

RENEWAL_JOB = b""
"""A job's name begins with its task's id, and this one has no task."""


def renew_when_due(session: Session, role: str) -> None:
    """Start the renewal if it is due, and otherwise request a turn for then. A chain without leases gets no call.

    It is a job, because a turn that waits for a block holds up dispute moves.
    """
    if _is_due(session, role):
        with due_at(URGENT):
            session.jobs.run(RENEWAL_JOB, partial(_renew, session, role))


def _renew(session: Session, role: str) -> bool:
    if not _is_due(session, role):  # the job before this one has just renewed, and an early renewal costs a fee
        return False
    session.call("workers", workers.Renew(role))
    return True


def _is_due(session: Session, role: str) -> bool:
    key = (session.account, role)
    lease: workers.Lease | None = session.chain.read(workers.LEASES, key)
    record: workers.Worker | None = session.chain.read(workers.WORKERS, key)
    session.metrics.lease = lease
    due = presence.compute_due(lease, record)
    return due is not None and session.wake_timer.has_reached(session.chain, due)
