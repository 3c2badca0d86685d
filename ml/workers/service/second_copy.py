"""Detection of two workers with one key and role in different folders, whose calls collide and cost fees.

On one machine, a lock tells. Otherwise they show by overwriting each other's offer. One changed offer proves nothing: a
reorganization, a lagging node or the account's owner can cause it. So a worker restores its offer a few times, and then
the copy that came later gives way. No copy stops while it has an open job's files, on which a stake depends.
"""

from __future__ import annotations

import errno
import hashlib
import math
import socket
import sys
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.errors import SolventError

WINDOW_SECONDS = 900.0
"""How long an overwritten offer counts."""
NEWCOMER_LIMIT = 3
"""How often a worker overwrites an offer that was active when it started."""
OVERWRITE_LIMIT = 10
"""How often any worker does, since two copies may start at once."""
GAVE_WAY_FILE = "gave-way"
"""Its modification time tells a restarted worker when it last stopped for another copy."""
EXIT_STATUS = 78
"""``EX_CONFIG`` of ``sysexits.h``. The systemd unit does not restart a worker that exits with it."""
ADVICE = "Stop one and restart the other, or give each a key of its own"


class SecondCopy(SolventError):
    """Another worker runs with the same key and role."""


class MachineLock:
    """A lock among all users' processes on a Linux machine, which ends with its process. Mutable.

    It is an abstract socket's name, since a service and its operator share no folder that both may write.
    """

    def __init__(self, *parts: str) -> None:
        self._name = f"\0solvent-worker-{hashlib.sha256(repr(parts).encode()).hexdigest()}"
        self._socket: socket.socket | None = None

    def try_acquire(self) -> bool:
        """Take the lock, unless this object has it. Return False only if another has it."""
        if self._socket is None and sys.platform == "linux":
            try:
                self._socket = socket.socket(socket.AF_UNIX)
                self._socket.bind(self._name)
            except OSError as error:
                self.close()
                return error.errno != errno.EADDRINUSE
        return True

    def close(self) -> None:
        """Release the lock."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None


class CopyWatch:
    """Decides whether the worker in ``folder`` gives way to another with its ``address``. Mutable."""

    def __init__(self, folder: Path, address: str, log: EventLog, lock: MachineLock | None) -> None:
        self._folder = folder
        self._address = address
        self._log = log
        self._lock = lock
        self._stated: object = None
        self._overwrites: list[float] = []
        self._intruded_at = -math.inf
        self._is_holding_back = False
        self._held_back_until = -math.inf
        self._warning = ""

    def require_alone(self, role: str, jobs: Collection[bytes]) -> None:
        """Raise `SecondCopy` if another copy has the machine's lock, unless this one has files of the open ``jobs``."""
        if self._lock is not None and not self._lock.try_acquire():
            reason = f"another {role} runs on this machine with the account {self._address} and the same node"
            if not self._has_files(jobs):
                raise SecondCopy(f"{reason}. {ADVICE}")
            self._warn(reason)

    def is_foreign(self, own: object, on_chain: object) -> bool:
        """Return whether an active offer differs from this worker's, and not because its own has changed."""
        return on_chain != own and self._stated in (None, own)

    def may_overwrite(self, role: str, jobs: Collection[bytes]) -> bool:
        """Return whether to replace a foreign offer once more. Raises `SecondCopy` if this worker must stop instead."""
        reason = f"another {role} seems to run with the account {self._address}, and keeps changing its offer on chain"
        note = self._folder / GAVE_WAY_FILE
        # With open jobs it tries again, since the other copy may be gone.
        if self._stated is None and not jobs and _is_recent(note):
            raise SecondCopy(f"{reason}. {ADVICE}. If the other is gone, delete {note}")
        if self._is_holding_back:
            if self._has_files(jobs):
                return False
            self._held_back_until = time.monotonic()
            return True  # to see whether the other still runs
        if not self._has_lost():
            return True
        if self._has_files(jobs):
            self._is_holding_back = True
            self._warn(reason)
            return False
        with suppress(OSError):  # the disk may be full
            note.touch()
        raise SecondCopy(f"{reason}. {ADVICE}")

    def on_stated(self, own: object, has_overwritten: bool) -> None:
        """Note that the chain has this worker's offer."""
        if has_overwritten:
            self._overwrites.append(time.monotonic())
            if self._stated is None:
                self._intruded_at = time.monotonic()
        self._stated = own
        self._is_holding_back = False

    def _has_lost(self) -> bool:
        since = time.monotonic() - WINDOW_SECONDS
        self._overwrites = [moment for moment in self._overwrites if moment > since]
        limit = NEWCOMER_LIMIT if self._intruded_at > since else OVERWRITE_LIMIT
        return len(self._overwrites) >= limit or self._held_back_until > since

    def _has_files(self, jobs: Collection[bytes]) -> bool:
        return any((self._folder / task_id.hex()).is_dir() for task_id in jobs)

    def _warn(self, reason: str) -> None:
        if reason != self._warning:
            self._warning = reason
            advice = "This one stops once it has no open job's files. To keep it, stop the other and restart this one"
            self._log.warn("second_copy", reason=reason, advice=advice)


def _is_recent(note: Path) -> bool:
    try:
        return abs(time.time() - note.stat().st_mtime) < WINDOW_SECONDS
    except OSError:
        return False
