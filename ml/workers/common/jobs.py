"""A worker's background jobs: training, replaying, fetching and answering disputes.

A worker's turn only reads the chain. Long work becomes a *job* on its own thread, at most one per task. *Heavy* jobs
compute for minutes or hours, and the worker limits how many run at once. Other jobs never wait for a slot, above all
dispute moves, whose clocks are running. The kernels release the GIL, so several jobs use several cores.

A failed job is logged once, and retried with exponential backoff. Its progress is only on disk and on chain, so it can
be killed at any point.
"""

from __future__ import annotations

import threading
import time
import traceback
from collections.abc import Callable
from contextvars import copy_context
from dataclasses import dataclass
from typing import Protocol

from solvent.client import NodeUnreachable
from solvent.ml.workers.common.journal import Journal
from solvent.ml.workers.common.waking import Waking
from solvent.runtime.errors import SolventError

EXPECTED = (SolventError, OSError, MemoryError)
"""Failures that need no place in the program to be understood."""
FIRST_PAUSE, LONGEST_PAUSE = 1.0, 60.0
"""Seconds before a failed job is tried again."""
RETRIED_SECONDS = 10.0
"""A failure that has not recurred this long after its pause no longer counts as an obstacle."""
PLACE_SECONDS = 0.2
"""How soon a worker looks for more to do when a job has made place."""
JOIN_SECONDS = 10.0
"""How long jobs may take to stop when the worker does: they look at that between two steps."""

Work = Callable[[], bool]
"""Does the next thing that is due for a task; whether there was one."""


class Jobs(Protocol):
    """Runs the jobs of a worker; tests run them at once, in the turn itself."""

    @property
    def heavy(self) -> int:
        """How many heavy jobs run now."""

    def run(self, task: bytes, work: Work, heavy: bool = False) -> bool:
        """Start a job, unless the task has one or no slot is free. Return whether something was already done."""

    def rest(self, seconds: float) -> bool:
        """Sleep, at most until a job has done something, and return whether one has."""

    def stop(self) -> None:
        """Wait a moment for jobs that are about to stop."""


@dataclass(frozen=True)
class _Failure:
    message: str
    pause: float
    until: float


class ThreadedJobs:
    """Runs jobs on threads. Mutable. ``limit`` is how many heavy ones run at once; ``waking`` is told when a failed one
    may be retried."""

    def __init__(self, limit: int, journal: Journal, waking: Waking | None = None) -> None:
        self.limit, self._journal = limit, journal
        self._waking = waking or Waking()
        self._running: dict[bytes, tuple[threading.Thread, bool]] = {}
        self._failures: dict[bytes, _Failure] = {}
        self._awaited = False
        """Whether a job was due that could not begin, since another one ran: when that ends, a turn follows soon."""
        self._crash: BaseException | None = None
        self._news = threading.Event()

    @property
    def heavy(self) -> int:
        """See `Jobs`."""
        return sum(heavy for _, heavy in list(self._running.values()))

    @property
    def failures(self) -> dict[bytes, str]:
        """Why jobs that are still being retried have failed, by task."""
        now, failures = time.monotonic(), list(self._failures.items())
        return {task: one.message for task, one in failures if now < one.until + RETRIED_SECONDS}

    def free_slot(self, task: bytes) -> None:
        """Let a heavy job, which has finished computing, give its slot to the next. Only that job may call this."""
        if task in self._running:
            self._running[task] = self._running[task][0], False
            self.ring()

    def run(self, task: bytes, work: Work, heavy: bool = False) -> bool:
        """See `Jobs`. Raises what ended an earlier job if that was to end the program."""
        if self._crash is not None:
            raise self._crash
        failure, now = self._failures.get(task), time.monotonic()
        if failure is not None and now < failure.until:
            self._waking.within(failure.until - now)
            return False
        before, self._awaited = self._awaited, True  # whoever ends while this looks has to see it
        if task in self._running or (heavy and self.heavy >= self.limit):
            return False
        self._awaited = before
        inherit = copy_context().run  # the job's calls get the deadline that `solvent.pacing.due_at` has set here
        thread = threading.Thread(
            target=inherit, args=(self._do, task, work), name=f"task {task.hex()[:8]}", daemon=True
        )
        self._running[task] = thread, heavy
        thread.start()
        return False

    def rest(self, seconds: float) -> bool:
        """See `Jobs`."""
        is_news = self._news.wait(seconds)
        self._news.clear()
        return is_news

    def ring(self) -> None:
        """End a `rest`, as a job's progress does. Any thread may call it."""
        self._news.set()

    def stop(self) -> None:
        """See `Jobs`. A replay does not stop in the middle; it ends with the process."""
        deadline = time.monotonic() + JOIN_SECONDS
        for thread, _ in list(self._running.values()):
            thread.join(max(0.0, deadline - time.monotonic()))

    def _do(self, task: bytes, work: Work) -> None:
        done = False
        try:
            done = work()
            self._failures.pop(task, None)
        except NodeUnreachable:
            self._waking.within(FIRST_PAUSE)  # the turns notice it, too, and say so
        except Exception as error:
            # Whatever it is, it concerns one task. Else the submitter of an odd one could end the worker, which would
            # be punished for all its others.
            place = "" if isinstance(error, EXPECTED) else f" ({traceback.extract_tb(error.__traceback__)[-1]})"
            self._note(task, f"{type(error).__name__}: {error}{place}")
        except BaseException as error:
            self._crash = error
            done = True
        finally:
            del self._running[task]
        if done:
            self.ring()
        elif self._awaited:
            self._awaited = False
            self._waking.within(PLACE_SECONDS)

    def _note(self, task: bytes, message: str) -> None:
        before = self._failures.get(task)
        pause = min(2 * before.pause, LONGEST_PAUSE) if before else FIRST_PAUSE
        self._failures[task] = _Failure(message, pause, time.monotonic() + pause)
        self._waking.within(pause)
        if before is None or before.message != message:
            self._journal.warn("refused", task=task.hex(), error=message)
