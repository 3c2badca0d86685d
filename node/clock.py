"""A networked node's time: the system clock, guarded against jumps.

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
    """Unix seconds that never go back, and follow a jump ahead only with a delay. Mutable."""

    def __init__(self) -> None:
        self._latest = 0.0
        self._offset = float("inf")
        """System time minus monotonic time, when the system clock was last followed."""
        self._hold_until: float | None = None
        """The monotonic time up to which the present jump is ignored."""

    def now(self) -> float:
        """Return the node's time. It stands still while the system clock is behind it."""
        # Two readings, so that a process which is paused between them sees no jump.
        before = read_monotonic()
        system_time = time.time()
        after = read_monotonic()
        expected = after + self._offset
        if self._holds_back(system_time - expected, after):
            self._latest = max(self._latest, expected)
        elif system_time >= self._latest:
            self._latest = system_time
            self._offset = system_time - before
        return self._latest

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
        own_time = self.now()
        if self._hold_until is None or abs(peer_time - time.time()) >= abs(peer_time - own_time):
            return False
        self._hold_until = read_monotonic()
        return True

    def describe_standstill(self) -> str:
        """Return a warning if the system clock was set back, otherwise an empty string."""
        if self._latest - time.time() <= JUMP_SECONDS:
            return ""
        return (
            f"the system clock was set back, so this node's timers stand still until {format_time(self._latest)}; "
            "if the clock is right now, restart the node"
        )
