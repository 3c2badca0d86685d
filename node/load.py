"""Detection of a node that lacks CPU time. To such a node, its peers' blocks look as if its clock were ahead."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable

import trio

SAMPLE_SECONDS = 2.0
SAMPLES = 10
"""An overload counts for this many samples, since the messages that it has held up are still to be handled."""
MIN_IDLE_SHARE = 0.2
MAX_LATE_SECONDS = 1.0


class LoadMeter(trio.abc.Instrument):
    """Measures whether the event loop has time to spare, and wakes when it should. Mutable."""

    def __init__(self) -> None:
        self._idle_seconds = 0.0
        self._wait_start = time.monotonic()
        self._overloads: deque[bool] = deque(maxlen=SAMPLES)

    def before_io_wait(self, timeout: float) -> None:
        self._wait_start = time.monotonic()

    def after_io_wait(self, timeout: float) -> None:
        self._idle_seconds += min(time.monotonic() - self._wait_start, timeout)

    def sample(self, elapsed: float) -> bool:
        """End a sample that took ``elapsed`` seconds, and return whether the node was recently overloaded."""
        is_busy = self._idle_seconds < MIN_IDLE_SHARE * elapsed
        is_late = elapsed > SAMPLE_SECONDS + MAX_LATE_SECONDS
        self._idle_seconds = 0.0
        self._overloads.append(is_busy or is_late)
        return any(self._overloads)

    async def run(self, on_sample: Callable[[bool], None]) -> None:
        """Report every `SAMPLE_SECONDS` whether the node is overloaded, until cancelled."""
        trio.lowlevel.add_instrument(self)
        try:
            while True:
                start = time.monotonic()
                await trio.sleep(SAMPLE_SECONDS)
                on_sample(self.sample(time.monotonic() - start))
        finally:
            trio.lowlevel.remove_instrument(self)
