"""The one progress bar of a call of `solvent.train`, however many tasks it has."""

from __future__ import annotations

import threading
import time
from bisect import bisect_right
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import IO

from solvent.ml.progress import is_showing_stage
from solvent.ml.submitter.events import QUIET_SECONDS, BriefDisplay, Event, TaskProgress
from solvent.ml.submitter.tasks.snapshots import Snapshot

TICK_SECONDS = 1.0
"""How often the bar checks whether the run has fallen silent."""


class TrainingBar(BriefDisplay):
    """Shows each task's progress as that of the whole training. Mutable.

    ``update_ends`` are the steps of the schedule after which the optimizer has updated.
    """

    def __init__(self, name: str, update_ends: Sequence[int], stream: IO[str] | None = None) -> None:
        super().__init__(stream)
        self._name = name
        self._update_ends = update_ends
        self._first_step = 0
        self._label = ""
        self._earlier_tasks: Collection[str] = ()
        self._latest: TaskProgress | None = None
        self._shown_at = time.monotonic()
        self._lock = threading.RLock()

    def begin_task(self, first_step: int, label: str, earlier_tasks: Collection[str] = ()) -> None:
        """Count the following reports from a step of the schedule, and describe them by a ``label``.

        :param earlier_tasks: the names of the tasks that this one may wait for. Their steps are counted already.
        """
        self._earlier_tasks = earlier_tasks
        self._first_step = first_step
        self._label = label
        self._latest = None

    def __call__(self, event: Event) -> None:
        with self._lock:
            self._shown_at = time.monotonic()
            if isinstance(event, TaskProgress):
                self._latest = event
                label = f"{self._label} waits for an earlier one" if self._is_waiting else self._label
                self.show(self._name, event.snapshot, ": ".join(filter(None, (label, event.snapshot.stage))))
            else:
                super().__call__(event)

    @property
    def _is_waiting(self) -> bool:
        return self._latest is not None and self._latest.name in self._earlier_tasks

    def count(self, snapshot: Snapshot) -> tuple[int, int]:
        steps_done = 0 if self._is_waiting else snapshot.steps_done
        return bisect_right(self._update_ends, self._first_step + steps_done), len(self._update_ends)

    @contextmanager
    def ticking(self) -> Iterator[None]:
        """Keep showing that the call is alive in this block, also while the run waits for a block or for its node."""
        is_over = threading.Event()

        def keep_ticking() -> None:
            while not is_over.wait(TICK_SECONDS):
                self.tick(time.monotonic())

        self._shown_at = time.monotonic()
        thread = threading.Thread(target=keep_ticking, name="training bar", daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    def tick(self, now: float) -> None:
        """Show the latest state again. A log file gets a line for that only at its `LogPace`."""
        with self._lock:
            if is_showing_stage():  # such as the upload, which has the last line and is no wait for the network
                self._shown_at = now
            elif self._latest is not None:
                self(self._latest)
            elif now - self._shown_at >= QUIET_SECONDS and self._pace.take_turn(now, self._shown_at):
                self._shown_at = now
                self.print(f"{self._name}: waiting for the network")
