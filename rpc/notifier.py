"""A change notification that wakes all waiting tasks. It carries no data, so nothing can queue up."""

from __future__ import annotations

from collections.abc import Callable

import trio


class Notifier:
    """A change notification with a counter, so that a busy task can detect what it missed. Mutable."""

    def __init__(self) -> None:
        self.count = 0
        self.listeners: set[Callable[[], None]] = set()
        """Called at every notification; they may only note it. Cheaper than a waiting task where there are many."""
        self._event = trio.Event()

    def ring(self) -> None:
        """Wake all waiting tasks, and call the listeners."""
        self.count += 1
        self._event.set()
        self._event = trio.Event()
        for listener in list(self.listeners):
            listener()

    async def wait(self, heard: int) -> int:
        """Wait until there have been more than ``heard`` notifications, and return the current count."""
        while self.count == heard:
            await self._event.wait()
        return self.count
