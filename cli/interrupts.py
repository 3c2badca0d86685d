"""Ctrl-C handling while modules load. This module must stay fast to import."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def interrupted_at_once() -> Iterator[None]:
    """Let Ctrl-C end the process silently, by the default signal action.

    While modules load there is nothing to clean up, and a `KeyboardInterrupt` inside a library's import would be
    reported as that library's failure.
    """
    previous = signal.getsignal(signal.SIGINT)
    if previous is not signal.default_int_handler:  # a shell's background job ignores it, a program has its own way
        yield
        return
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous)
