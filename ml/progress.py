"""Progress of long stages, such as tracing or hashing: the work reports it with `stage`, and `reporting` receives it.

If nobody listens, stages that last are shown on stderr.
"""

from __future__ import annotations

import os
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, replace
from typing import Protocol

from solvent.text.terminal import printable

PATIENCE = 1.0
"""Seconds that a stage lasts before it is shown."""
INTERVAL = 0.1
"""Seconds between two reports of a stage's count, at least."""
LOG_PATIENCE = 15.0
"""Seconds that a stage lasts before a log file gets a line for it."""
REPEAT_SECONDS = 45.0
"""Seconds between two lines of progress in a log file."""
SILENCE_SECONDS = 50.0
"""Seconds without any such line, after which `breaking_silence` prints one."""
TERMINAL = "SOLVENT_TERMINAL"
"""Names the file descriptor of a terminal on which to show stages in place of stderr."""


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a stage is: ``done`` of ``total``, which is None if the work cannot be counted."""

    stage: str
    done: int = 0
    total: int | None = None
    unit: str = ""
    is_over: bool = False
    note: str = ""
    """What the work has found so far, such as its latest loss."""

    def __str__(self) -> str:
        of = "" if self.total is None else f" of {self.total:,}"
        count = f": {self.done:,}{of} {self.unit}".rstrip() if self.done or of else ""
        return f"{self.stage}{count}{self.note and ', ' + self.note}"


class Advance(Protocol):
    """Takes how much of a stage is done, and a `Progress.note`."""

    def __call__(self, done: int, note: str = "", /) -> None: ...


Listener = Callable[[Progress], object]
_LISTENER: ContextVar[Listener | None] = ContextVar("listener", default=None)
_OPEN: ContextVar[Callable[[], Progress] | None] = ContextVar("innermost stage", default=None)
_DISPLAYS: list[_Display] = []
"""The displays of the stages that are open now, in any thread."""
_DRAWING = threading.RLock()
"""Held while a stage's line is written, and by `interrupting`."""


@contextmanager
def reporting(listener: Listener) -> Iterator[None]:
    """Call ``listener`` when a stage in this block starts, advances or ends. It runs in the thread that works."""
    with ExitStack() as stack:
        stack.callback(_LISTENER.reset, _LISTENER.set(listener))
        stack.callback(_OPEN.reset, _OPEN.set(None))
        yield


@contextmanager
def stage(name: str, total: int | None = None, unit: str = "") -> Iterator[Advance]:
    """Report this block as a stage; yields a function that takes how many of ``total`` are done.

    Stages nest: when an inner one ends, the outer one is reported again.
    """
    listener = _LISTENER.get()
    if listener is None:
        with _Display() as display, reporting(display.update), stage(name, total, unit) as shown:
            yield shown
        return
    latest, reported, outer = (0, ""), time.monotonic(), _OPEN.get()

    def describe() -> Progress:
        return Progress(name, latest[0], total, unit, note=latest[1])

    def advance(done: int, note: str = "") -> None:
        nonlocal latest, reported
        latest = done, note  # a `Progress` for each call would take a tenth of a tiny model's training
        if time.monotonic() - reported >= INTERVAL:
            reported = time.monotonic()
            listener(describe())

    listener(describe())
    token = _OPEN.set(describe)
    try:
        yield advance
    finally:
        _OPEN.reset(token)
        listener(replace(describe(), is_over=True))
        if outer is not None:
            listener(outer())


@contextmanager
def transferring(name: str, total: int | None = None) -> Iterator[None]:
    """Report this block as a stage that counts the bytes of its blob transfers, of which there are about ``total``."""
    from solvent.connection.blobs import ON_TRANSFER

    done = 0
    with stage(name, total, "bytes") as advance, ExitStack() as stack:

        def count(length: int) -> None:
            nonlocal done
            done += length
            advance(min(done, total or done))

        stack.callback(ON_TRANSFER.reset, ON_TRANSFER.set(count))
        yield


def is_showing_stage() -> bool:
    """Return whether a stage is open that shows itself on stderr, in any thread."""
    return bool(_DISPLAYS)


@contextmanager
def interrupting() -> Iterator[None]:
    """Erase the line of the current stage, so that this block can print. The stage is then drawn below that."""
    with _DRAWING:
        for display in list(_DISPLAYS):
            display.erase()
        yield


class _Silence:
    """The time since a log file last got a line of progress, from any display. Mutable."""

    def __init__(self) -> None:
        self.began = time.monotonic()

    def break_if_long(self, now: float, work_began: float) -> None:
        if now - max(self.began, work_began) < SILENCE_SECONDS:
            return
        with _DRAWING, suppress(OSError, ValueError):  # a closed stream must not end the work
            stages = [str(display.progress) for display in _DISPLAYS if display.progress]
            activity = stages[-1] if stages else "still running"
            self.began = time.monotonic()
            print(printable(f"{activity} ({now - work_began:.0f} s in all) ..."), file=sys.stderr, flush=True)


_SILENCE = _Silence()


def note_line() -> None:
    """Note that a log file has just got a line of progress."""
    _SILENCE.began = time.monotonic()


@contextmanager
def breaking_silence() -> Iterator[None]:
    """Give a log file a line at least once a minute in this block, also between stages or in many short ones.

    Ask the user only within `interrupting`, which holds these lines back.
    """
    if _LISTENER.get() is not None or _rewrites_lines():
        yield
        return
    began = time.monotonic()
    is_over = threading.Event()

    def watch() -> None:
        while not is_over.wait(1.0):
            _SILENCE.break_if_long(time.monotonic(), began)

    threading.Thread(target=watch, name="silence", daemon=True).start()
    try:
        yield
    finally:
        is_over.set()


def _rewrites_lines() -> bool:
    """Return whether stages are shown on a terminal or in a notebook, and not in a log file."""
    return TERMINAL in os.environ or sys.stderr.isatty() or "ipykernel" in sys.modules


class LogPace:
    """Decides when a log file gets a line: for the first stage that lasts, and then every `REPEAT_SECONDS`. Mutable.

    A line for every slow stage would make the log's length depend on the machine's speed.
    """

    def __init__(self) -> None:
        self._quiet_since = time.monotonic()
        self._has_printed = False

    def take_turn(self, now: float, stage_began: float) -> bool:
        """Return whether to print a line now, and count it as printed."""
        is_first = not self._has_printed and now - stage_began >= LOG_PATIENCE
        if not is_first and now - self._quiet_since < REPEAT_SECONDS:
            return False
        self._quiet_since = now
        self._has_printed = True
        note_line()
        return True


class _Display:
    """Shows the current stage: in one rewritten line on a terminal or in a notebook, else at a `LogPace`.

    Mutable; a context manager. A thread draws, because a stage such as tracing reports nothing until it ends.
    """

    def __init__(self) -> None:
        self._lent = os.environ.get(TERMINAL)
        self._rewrites = _rewrites_lines()
        self._current: tuple[Progress, float] | None = None
        self._began: dict[str, float] = {}
        self._pace = LogPace()
        self._width = 0
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._keep_drawing, name="progress", daemon=True)

    def __enter__(self) -> _Display:
        _DISPLAYS.append(self)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._closed.set()
        with _DRAWING:
            self.erase()
            _DISPLAYS.remove(self)
        self._thread.join()

    @property
    def progress(self) -> Progress | None:
        return self._current[0] if self._current else None

    def erase(self) -> None:
        if self._width:
            self._write("\r" + " " * self._width + "\r")
            self._width = 0

    def update(self, progress: Progress) -> None:
        if progress.is_over:
            self._began.pop(progress.stage, None)
        else:
            self._current = progress, self._began.setdefault(progress.stage, time.monotonic())

    def _keep_drawing(self) -> None:
        while not self._closed.wait(2 * INTERVAL):
            with _DRAWING:
                if not self._closed.is_set():
                    self.draw(time.monotonic())

    def draw(self, now: float) -> None:
        if self._current is None:
            return
        progress, began = self._current
        if self._rewrites and (self._width or now - began >= PATIENCE):
            line = printable(f"{progress} ({now - began:.0f} s)")[: shutil.get_terminal_size().columns - 1]
            self._width = max(self._width, len(line))
            self._write("\r" + line.ljust(self._width))
        elif now - began >= PATIENCE and self._pace.take_turn(now, began):
            self._write(printable(f"{progress} ...") + "\n")

    def _write(self, text: str) -> None:
        with suppress(OSError, ValueError):  # a closed terminal or stream must not end the work
            if self._lent is None:
                print(text, end="", file=sys.stderr, flush=True)
            else:
                os.write(int(self._lent), text.encode())
