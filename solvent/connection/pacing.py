"""Pacing calls to a node's rate limit, most urgent first.

Nodes do not announce their limit, and a refused call may itself use some of it. So after a refusal all threads of a
client queue for one token bucket, whose rate halves at each refusal and grows with each call that had to wait.
"""

from __future__ import annotations

import heapq
import itertools
import math
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

FIRST_RATE, LOWEST_RATE, GROWTH = 4.0, 1 / 60, 1.03
"""Calls per second after the first refusal, and at least; the factor for each call that had to wait."""
WINDOW_SECONDS = 60.0
"""Nodes count calls per minute. Pacing ends once a whole minute's calls are unused."""
CALM_SECONDS = 10.0
"""A limit counts as reached for this long after a call had to wait."""
NOW = -math.inf
"""The deadline of work that other threads wait for."""
_DEADLINE = ContextVar("deadline", default=math.inf)


@contextmanager
def due_at(deadline: float) -> Iterator[None]:
    """Give this thread's calls a deadline, such as a block height. Calls that must queue go in deadline order."""
    token = _DEADLINE.set(deadline)
    try:
        yield
    finally:
        _DEADLINE.reset(token)


class DeadlineLock:
    """A lock that goes to the waiting thread with the nearest deadline, and in order of arrival among equals."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._queue: list[tuple[float, int]] = []
        self._arrivals = itertools.count()
        self._is_held = False

    def __len__(self) -> int:
        """Return the number of waiting threads."""
        return len(self._queue)

    def __enter__(self) -> None:
        with self._changed:
            ticket = _DEADLINE.get(), next(self._arrivals)
            heapq.heappush(self._queue, ticket)
            try:
                self._changed.wait_for(lambda: not self._is_held and self._queue[0] == ticket)
                self._is_held = True
            finally:
                self._queue.remove(ticket)
                heapq.heapify(self._queue)
                if not self._is_held:  # interrupted: the next in line may go
                    self._changed.notify_all()

    def __exit__(self, *_: object) -> None:
        with self._changed:
            self._is_held = False
            self._changed.notify_all()


class Pacer:
    """A client's estimate of one node's rate limit. Mutable; any thread may use it."""

    def __init__(self) -> None:
        self.rate = math.inf
        """Calls per second; infinite while the node refuses none."""
        self.queue = DeadlineLock()
        self._lock = threading.Lock()
        self._empty_at = self._refused_at = self._waited_at = -math.inf
        self._starved_at = math.inf

    @property
    def is_limiting(self) -> bool:
        """Whether calls have had to wait lately."""
        return time.monotonic() < self._waited_at + CALM_SECONDS

    @property
    def starved_seconds(self) -> float:
        """For how long the node has refused every call."""
        return max(time.monotonic() - self._starved_at, 0.0)

    def admit(self, calls: int = 1) -> float:
        """Wait until so many calls may be sent, and return that moment."""
        if self.rate < math.inf:
            with self.queue:
                has_waited = False
                while (seconds := self._take(calls, has_waited)) > 0:
                    has_waited = True
                    time.sleep(seconds)
        return time.monotonic()

    def _take(self, calls: int, has_waited: bool) -> float:
        """Take tokens from the bucket and return 0, or return the seconds until it has them."""
        with self._lock:
            now, ready = time.monotonic(), self._empty_at + calls / self.rate
            if now < ready:
                self._waited_at = ready
                return ready - now
            self._empty_at = ready
            if now - ready > WINDOW_SECONDS:
                self.rate = math.inf
            elif has_waited:
                self.rate *= GROWTH
            return 0.0

    def on_served(self) -> None:
        """Note that the node has answered a call."""
        self._starved_at = math.inf

    def on_refused(self, sent_at: float, retry_after: float = 0.0) -> None:
        """Note a refusal of what `admit` let through at ``sent_at``. Calls that were under way together count once."""
        with self._lock:
            now = time.monotonic()
            if sent_at >= self._refused_at:
                self.rate = FIRST_RATE if self.rate == math.inf else max(self.rate / 2, LOWEST_RATE)
                self._refused_at = now
            self._empty_at = max(self._empty_at, now + retry_after)
            self._waited_at, self._starved_at = now, min(self._starved_at, now)
