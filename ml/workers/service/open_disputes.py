"""Reading the disputes of a task that have no verdict yet."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import disputes


def list_open_disputes(session: Session, task_id: bytes) -> Iterator[disputes.Dispute]:
    """Yield a task's open disputes, oldest first."""
    read = session.chain.read
    for number in disputes.walk(read(disputes.LINES, task_id), partial(read, disputes.LINKS)):
        dispute: disputes.Dispute | None = read(disputes.DISPUTES, number)
        if dispute is not None:
            yield dispute


def has_opened_dispute(session: Session, task_id: bytes) -> bool:
    """Return whether this account is the challenger in one of a task's open disputes."""
    return any(dispute.challenger == session.account for dispute in list_open_disputes(session, task_id))
