"""Delaying Ctrl-C while a backward pass or an optimizer's step runs."""

from __future__ import annotations

import signal
import threading
from types import FrameType
from typing import Any


class DelayedInterrupt:
    """Lets Ctrl-C take effect when its block ends, or at once if it is pressed again. Mutable."""

    def __init__(self) -> None:
        self._handler: Any = signal.getsignal(signal.SIGINT)
        self._is_active = callable(self._handler) and threading.current_thread() is threading.main_thread()
        self._presses = 0

    def __enter__(self) -> None:
        if self._is_active:
            signal.signal(signal.SIGINT, self._delay)

    def __exit__(self, error_type: object, *_: object) -> None:
        if self._is_active:
            signal.signal(signal.SIGINT, self._handler)
        if self._presses == 1 and error_type is None:
            self._handler(signal.SIGINT, None)

    def _delay(self, number: int, frame: FrameType | None) -> None:
        self._presses += 1
        if self._presses > 1:
            self._handler(number, frame)
