"""Remembering that a worker's owner has taken it out of the market.

On chain, a worker that has left looks like one that was stopped, and starting either resumes its ask. Docker restarts
even a process that exits with 0, if it is to survive a reboot. So the difference is kept in the worker's folder.
"""

from __future__ import annotations

import time
from contextlib import suppress

from solvent.ml.workers.service.session import Session

DEPARTURE_FILE = "left"
POLL_SECONDS = 0.5


def record_departure(session: Session) -> None:
    """Record that the owner has ended the worker's ask."""
    with suppress(OSError):  # a full disk must not keep it from its open tasks
        (session.folder / DEPARTURE_FILE).touch()


def has_departed(session: Session) -> bool:
    """Return whether a departure is recorded."""
    return (session.folder / DEPARTURE_FILE).exists()


def clear_departure(session: Session) -> None:
    """Delete the record of a departure, if there is one."""
    (session.folder / DEPARTURE_FILE).unlink(missing_ok=True)


def idle_while_departed(session: Session) -> None:
    """Wait until the worker is stopped, or its operator deletes the record of its departure."""
    if has_departed(session) and not session.stopped():
        advice = f"to take tasks again, delete {session.folder / DEPARTURE_FILE} and restart this worker"
        session.log.event("not_rejoining", advice=advice)
    while has_departed(session) and not session.stopped():
        time.sleep(POLL_SECONDS)
