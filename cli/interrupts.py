"""Ctrl-C handling while modules load, and while a user's code runs. This module must stay fast to import."""

from __future__ import annotations

import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NoReturn

INTERRUPTED_EXIT_CODE = 130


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


class _Interrupted(BaseException):
    """Ctrl-C. Scripts and trainers catch `KeyboardInterrupt`, to save their model or to go on."""


@contextmanager
def exiting_on_interrupt() -> Iterator[None]:
    """Exit with 130 after Ctrl-C in this block, even if code in it catches that. Click would exit with 1."""
    is_interrupted = False

    def interrupt(*_: object) -> None:
        nonlocal is_interrupted
        is_interrupted = True
        raise _Interrupted

    is_main = threading.current_thread() is threading.main_thread()
    may_handle = is_main and signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if may_handle:
        signal.signal(signal.SIGINT, interrupt)
    try:
        yield
    except KeyboardInterrupt:
        is_interrupted = True
    finally:
        if may_handle:
            signal.signal(signal.SIGINT, signal.default_int_handler)
        if is_interrupted:
            exit_interrupted()


def exit_interrupted() -> NoReturn:
    """End the process as a shell expects after Ctrl-C."""
    sys.stderr.write("\nStopped.\n")
    sys.exit(INTERRUPTED_EXIT_CODE)
