"""What a capture tells whoever waits for it: how far it is, in one line that is written anew, warnings, and why it
failed.

A task file is captured in a process of its own, whose output is kept for its errors. So its parent hands it the
terminal, as a file descriptor that the variable `TERMINAL` names.
"""

from __future__ import annotations

import logging
import os
import re
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, partial
from typing import NoReturn

TERMINAL = "SOLVENT_TERMINAL"
PATIENCE = 1.0
"""Seconds before the first line, and between two."""
REASON = "\x1e"
"""Stands before the error that ends a capture, since libraries write to the same place."""
WARNING = "\x1f"
"""Stands before a warning, which is one line."""
logger = logging.getLogger("solvent.capture")


@cache
def warn(file: str, text: str) -> None:
    """Log a warning about a task file, once in a process. Unless logging is configured, it appears on stderr."""
    logger.warning("Warning: %s: %s", file, text)


def warn_parent(text: str) -> None:
    """Hand a warning out of the capture's process; `relay_warnings` reads it. The user's file may have replaced
    ``sys.stderr``."""
    os.write(2, f"{WARNING}{text}\n".encode())


def relay_warnings(file: str, printed: str) -> str:
    """Log the warnings in what a capture's process wrote to stderr; returns the rest."""
    pattern = re.compile(f"{WARNING}(.*)\n")
    for text in pattern.findall(printed):
        warn(file, text)
    return pattern.sub("", printed)


def fail(reason: str) -> NoReturn:
    """End the capture's process; `find_reason` reads why."""
    sys.exit(REASON + reason)


def find_reason(exit_code: int, printed: str) -> str:
    """Why a capture's process has ended, by its exit code and what it wrote to stderr."""
    _, is_known, reason = printed.rpartition(REASON)
    if is_known:
        return reason.strip()
    if exit_code == -signal.SIGKILL:
        return (
            "the system has ended the capture, as it does when memory runs out; try smaller batches, or a smaller model"
        )
    return printed.strip() or f"the capture ended with exit code {exit_code}"


@contextmanager
def lending_terminal() -> Iterator[tuple[tuple[int, ...], dict[str, str]]]:
    """The descriptors and the variables that a child needs to write to this process's terminal; none where there is
    no terminal."""
    if not sys.stderr.isatty():
        yield (), {}
        return
    terminal = os.dup(sys.stderr.fileno())
    try:
        yield (terminal,), {TERMINAL: str(terminal)}
    finally:
        os.close(terminal)


@contextmanager
def telling(what: str, total: int) -> Iterator[Callable[[int], None]]:
    """A function that takes how many of ``total`` are done, and says so where somebody waits and looks."""
    write, told = _find_writer(), time.monotonic()
    width = 0

    def tell(done: int) -> None:
        nonlocal told, width
        if write is None or time.monotonic() - told < PATIENCE:
            return
        line = f"{what}: {done:,} of {total:,} samples"
        told, width = time.monotonic(), max(width, len(line))
        write("\r" + line.ljust(width))

    try:
        yield tell
    finally:
        if write is not None and width:
            write("\r" + " " * width + "\r")


def _find_writer() -> Callable[[str], object] | None:
    """What writes to whoever waits: the terminal that the parent has lent, one's own, or a notebook."""
    lent = os.environ.get(TERMINAL)
    if lent is not None:
        return partial(_write, int(lent))
    if sys.stderr.isatty() or "ipykernel" in sys.modules:
        return lambda text: print(text, end="", file=sys.stderr, flush=True)
    return None


def _write(terminal: int, text: str) -> None:
    """Nobody misses a line whose terminal is closed."""
    with suppress(OSError):
        os.write(terminal, text.encode())
