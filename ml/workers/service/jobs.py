"""A worker's background jobs: training, replaying, fetching and answering disputes.

A worker's turn only reads the chain. Long work becomes a *job* on its own thread, at most one of each name. The job
that uses a task's runner is named by the task's id; deliveries and other work that must not wait for it add a suffix.
*Heavy* jobs compute for minutes or hours, and the worker limits how many run at once. Other jobs never wait for a slot,
above all dispute moves, whose clocks are running. The kernels release the GIL, so several jobs use several cores.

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
from solvent.ml.workers.service.wakeups import WakeTimer
from solvent.ml.workers.telemetry.event_log import EventLog, format_error
from solvent.runtime.errors import SolventError

EXPECTED = (SolventError, OSError, MemoryError)
"""Failures that are logged without their source line."""
FIRST_PAUSE = 1.0
"""Seconds before a failed job is tried again. The pause doubles up to `LONGEST_PAUSE`."""
LONGEST_PAUSE = 60.0
RETRIED_SECONDS = 10.0
"""A failure that has not recurred this long after its pause no longer counts as an obstacle."""
FREED_SLOT_SECONDS = 0.2
"""How soon a worker takes a turn after a job has ended for which another was waiting."""
JOIN_SECONDS = 10.0
"""How long a stopping worker waits for its jobs, which check for that between two steps."""

Work = Callable[[], bool]
"""Does the next thing that is due for a task, and returns whether there was one."""


class Jobs(Protocol):
    """Runs the jobs of a worker; tests run them at once, in the turn itself."""

    @property
    def heavy(self) -> int:
        """How many heavy jobs run now."""

    def run(self, task_id: bytes, work: Work, heavy: bool = False) -> bool:
        """Start a job, unless one has that name or no slot is free. Return whether something was already done."""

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
    """Runs jobs on threads. Mutable. ``limit`` is how many heavy ones run at once; ``wake_timer`` is told when a
    failed one may be retried."""

    def __init__(self, limit: int, log: EventLog, wake_timer: WakeTimer | None = None) -> None:
        self.limit = limit
        self._log = log
        self._wake_timer = wake_timer or WakeTimer()
        self._running: dict[bytes, tuple[threading.Thread, bool]] = {}
        self._failures: dict[bytes, _Failure] = {}
        self._awaited = False
        """Whether a job was due that could not begin, since another one ran: when that ends, a turn follows soon."""
        self._crash: BaseException | None = None
        self._woken = threading.Event()

    @property
    def heavy(self) -> int:
        """How many heavy jobs run now."""
        return sum(1 for _, is_heavy in list(self._running.values()) if is_heavy)

    @property
    def is_busy(self) -> bool:
        """Whether any job runs now."""
        return bool(self._running)

    @property
    def failures(self) -> dict[bytes, str]:
        """Why jobs that are still being retried have failed, by task."""
        now = time.monotonic()
        failures = list(self._failures.items())
        return {task_id: failure.message for task_id, failure in failures if now < failure.until + RETRIED_SECONDS}

    def has_job(self, task_id: bytes) -> bool:
        """Return whether a job of this task runs now. The name of each begins with the task's id."""
        return any(name.startswith(task_id) for name in list(self._running))

    def free_slot(self, task_id: bytes) -> None:
        """Let a heavy job, which has finished computing, give its slot to the next. Only that job may call this."""
        if task_id in self._running:
            thread, _ = self._running[task_id]
            self._running[task_id] = (thread, False)
            self.wake()

    def run(self, task_id: bytes, work: Work, heavy: bool = False) -> bool:
        """See `Jobs`. Raises what ended an earlier job if that was to end the program."""
        if self._crash is not None:
            raise self._crash
        failure = self._failures.get(task_id)
        now = time.monotonic()
        if failure is not None and now < failure.until:
            self._wake_timer.within(failure.until - now)
            return False
        # Set before the check, so that a job which ends during the check sees it.
        was_awaited = self._awaited
        self._awaited = True
        if task_id in self._running or (heavy and self.heavy >= self.limit):
            return False
        self._awaited = was_awaited
        inherit = (
            copy_context().run
        )  # the job's calls get the deadline that `solvent.connection.pacing.due_at` has set here
        thread = threading.Thread(
            target=inherit, args=(self._do, task_id, work), name=f"task {task_id.hex()[:8]}", daemon=True
        )
        self._running[task_id] = thread, heavy
        try:
            thread.start()
        except RuntimeError as error:  # other tasks have left no memory for its stack
            del self._running[task_id]
            self._note(task_id, format_error(error))
        return False

    def rest(self, seconds: float) -> bool:
        """Sleep, at most until a job has done something, and return whether one has."""
        if not self._woken.wait(seconds):
            return False  # without clearing: a wake-up may have come since the timeout
        self._woken.clear()
        return True

    def wake(self) -> None:
        """End a `rest`, as a job's progress does. Any thread may call it."""
        self._woken.set()

    def stop(self) -> None:
        """See `Jobs`. A replay does not stop in the middle; it ends with the process."""
        deadline = time.monotonic() + JOIN_SECONDS
        for thread, _ in list(self._running.values()):
            thread.join(max(0.0, deadline - time.monotonic()))

    def _do(self, task_id: bytes, work: Work) -> None:
        done = False
        try:
            done = work()
            self._failures.pop(task_id, None)
        except NodeUnreachable:
            self._wake_timer.within(FIRST_PAUSE)  # the next turn notices the outage too, and logs it
        except Exception as error:
            # Whatever it is, it concerns one task. Else the submitter of an odd one could end the worker, which would
            # be punished for all its others.
            source_line = "" if isinstance(error, EXPECTED) else f" ({traceback.extract_tb(error.__traceback__)[-1]})"
            self._note(task_id, format_error(error) + source_line)
        except BaseException as error:
            self._crash = error
            done = True
        finally:
            del self._running[task_id]
        if done:
            self.wake()
        elif self._awaited:
            self._awaited = False
            self._wake_timer.within(FREED_SLOT_SECONDS)

    def _note(self, task_id: bytes, message: str) -> None:
        previous = self._failures.get(task_id)
        pause = min(2 * previous.pause, LONGEST_PAUSE) if previous else FIRST_PAUSE
        self._failures[task_id] = _Failure(message, pause, time.monotonic() + pause)
        self._wake_timer.within(pause)
        if previous is None or previous.message != message:
            task = name_task(task_id)
            self._log.warn("refused", **({"task": task} if task else {}), error=message)


def name_task(job: bytes) -> str:
    """Return the id of a job's task in hex; empty for a job without a task, such as the lease's renewal."""
    return job[:32].hex() if len(job) >= 32 else ""
