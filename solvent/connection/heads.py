"""`Heads`: the best block by subscription, so that waiting for a block costs no calls."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from contextlib import suppress

from solvent.connection.pacing import NOW, due_at
from solvent.errors import WaitTimedOut
from solvent.outcomes import bytes_of_hex
from solvent.runtime.block import Header
from solvent.runtime.codec import decode
from solvent.runtime.errors import SolventError
from solvent.websocket import Subscription

IDLE_SECONDS = 120.0
"""The subscription ends if nobody has asked for the best block for this long."""
SILENT_SECONDS = 15.0
"""After this long without a block the subscription is not trusted, since its node or connection may hang."""
FIRST_PAUSE, LONGEST_PAUSE = 0.5, 30.0
"""Seconds between two attempts to subscribe, which double."""


class Heads:
    """The best block, as a node announces it. Mutable: a thread listens while anybody asks, and calls ``on_head``."""

    def __init__(self, subscribe: Callable[[], Subscription], on_head: Callable[[Header], None]) -> None:
        self._subscribe, self._on_head = subscribe, on_head
        self._changed = threading.Condition()
        self._best: Header | None = None
        self._subscription: Subscription | None = None
        self._is_listening = self._is_closed = False
        self._asked_at = self._retry_at = self._heard_at = 0.0
        self._pause = FIRST_PAUSE

    def best(self) -> Header | None:
        """Return the latest announced header. None while there is no subscription; one is then opened."""
        with self._changed:
            self._asked_at = time.monotonic()
            if not (self._is_listening or self._is_closed) and self._asked_at >= self._retry_at:
                self._is_listening = True
                threading.Thread(target=self._listen, name="heads", daemon=True).start()
            return self._best if self._asked_at < self._heard_at + SILENT_SECONDS else None

    def await_announced(self, is_announced: Callable[[], bool], seconds: float) -> bool:
        """Wait until a condition on the announced blocks holds. Otherwise distrust the subscription until its next."""
        with self._changed:
            if self.best() is None or not self._changed.wait_for(is_announced, seconds):
                self._heard_at = -SILENT_SECONDS
            return self.best() is not None

    def after(self, known: Header, seconds: float, poll_seconds: float) -> Header | None:
        """Wait up to ``seconds`` for another best block than ``known``. None if none was announced.

        Without a subscription this waits only ``poll_seconds``, after which the caller should ask the node.
        """
        with self._changed:
            if not self._changed.wait_for(self.best, min(poll_seconds, seconds)):
                return None
            self._changed.wait_for(lambda: self._best != known, seconds)
            return None if self._best == known else self.best()

    def close(self) -> None:
        """End the subscription for good."""
        self._is_closed = True
        if (subscription := self._subscription) is not None:
            subscription.close()

    def _listen(self) -> None:
        try:
            # The node is away or serves no WebSockets, or the client was closed: callers poll meanwhile.
            with suppress(SolventError, RuntimeError), due_at(NOW), self._subscribe() as self._subscription:
                while not self._is_closed and time.monotonic() < self._asked_at + IDLE_SECONDS:
                    with suppress(WaitTimedOut):
                        self._announce(self._subscription.next_within(IDLE_SECONDS))
        finally:
            with self._changed:
                self._best, self._is_listening, self._retry_at = None, False, time.monotonic() + self._pause
                self._pause = min(2 * self._pause, LONGEST_PAUSE)
                self._changed.notify_all()

    def _announce(self, told: object) -> None:
        header: Header = decode(bytes_of_hex(told.get("encoded") if isinstance(told, dict) else told), Header)
        with self._changed:
            self._on_head(header)
            self._best, self._pause, self._heard_at = header, FIRST_PAUSE, time.monotonic()
            self._changed.notify_all()
