"""A networked node's time: monotonic for its timers, and the system clock's, guarded against jumps, for its slots.

A validator never authors at or below the highest slot that it has signed. One block with a time from the future would
therefore silence it until then. So when the system clock jumps ahead of the monotonic one, the node keeps to its own
time at first. A jump can also be right, as after a virtual machine's pause: it is accepted once peers confirm it, or
once it has lasted.
"""

from __future__ import annotations

import logging
import time
from datetime import UTC, datetime

JUMP_SECONDS = 4.0
"""Smaller steps of the system clock are followed at once."""
HOLD_SECONDS = 300.0
"""How long an unconfirmed jump is ignored. Peers on the same machine ignore it too, and so never confirm it."""

logger = logging.getLogger("solvent.node")


def read_monotonic() -> float:
    """Return monotonic seconds that include the time in which the machine was suspended, where it counts that."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def format_time(seconds: float) -> str:
    """Format Unix seconds for a message."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S} UTC"


class NodeClock:
    """A monotonic time, and its `offset` from Unix time, which follows a jump ahead only with a delay. Mutable."""

    def __init__(self) -> None:
        self._origin = time.time() - read_monotonic()
        self.offset = 0.0
        """Unix time minus the time of `now`, as of its last call. It changes when the system clock is set."""
        self._highest_offset = 0.0
        """A clock that returns to this after it was set back has not jumped ahead."""
        self._hold_until: float | None = None
        """The time up to which the present jump is ignored."""

    def now(self) -> float:
        """Return monotonic seconds, which were Unix seconds when the node started, and update `offset`."""
        # Two readings bound the offset, so that a process which is paused between them sees no jump.
        before = read_monotonic() + self._origin
        system_time = time.time()
        after = read_monotonic() + self._origin
        offset = min(max(self.offset, system_time - after), system_time - before)
        if not self._holds_back(offset - self._highest_offset, after):
            self.offset = offset
            self._highest_offset = max(self._highest_offset, offset)
        return after

    def unix_time(self) -> float:
        """Return the Unix seconds that the node goes by."""
        return self.now() + self.offset

    def _holds_back(self, jump: float, monotonic: float) -> bool:
        if jump <= JUMP_SECONDS:
            self._hold_until = None
            return False
        if self._hold_until is None:
            self._hold_until = monotonic + HOLD_SECONDS
            logger.warning(
                "the system clock jumped %.0f seconds ahead. This node ignores that for %.0f seconds, unless its peers "
                "confirm the new time; if it is wrong, correct it now",
                jump,
                HOLD_SECONDS,
            )
        return monotonic < self._hold_until

    def confirm_jump(self, peer_time: float) -> bool:
        """Accept a jump, and return True, if the peers' time is nearer to the system clock's than to this node's."""
        own_time = self.unix_time()
        if self._hold_until is None or abs(peer_time - time.time()) >= abs(peer_time - own_time):
            return False
        self._hold_until = self.now()
        return True
