"""The events that a `Run` yields, and their display. ``str(event)`` is a line for people."""

from __future__ import annotations

import shutil
import sys
import time
from dataclasses import dataclass
from typing import IO, Any

from solvent.amounts import show_amount
from solvent.ml.submitter.engine.retry import Waiting
from solvent.ml.submitter.engine.snapshots import Snapshot
from solvent.ml.submitter.plan import UNSCORED, Round
from solvent.ml.submitter.request import most_of, paid_for
from solvent.terminal import print_line, printable

BAR = 20
"""Characters of a full bar."""
QUIET_SECONDS = 30.0
"""Seconds between two lines in a log file while a task's stage does not change."""


@dataclass(frozen=True)
class TaskSubmitted:
    """A task is on chain under a local name, and its escrow is held."""

    name: str
    task: bytes

    def __str__(self) -> str:
        return f"Submitted {self.name} as task 0x{self.task.hex()}"


@dataclass(frozen=True)
class TaskProgress:
    """A task's state, reported on each change and every two seconds. ``key`` is its job's key."""

    name: str
    key: str
    snapshot: Snapshot

    def __str__(self) -> str:
        return f"{self.name}: {self.snapshot}{self.snapshot.time_left}"


@dataclass(frozen=True)
class TaskReplaced:
    """A task was abandoned. If its proof was refuted, the later rounds are repeated."""

    name: str
    reason: str

    def __str__(self) -> str:
        return f"{self.name} {self.reason}; replacing it."


@dataclass(frozen=True)
class RoundFinished:
    """A round has ended, without ``late`` tasks. ``number`` counts from 0, and repeats after a refuted proof."""

    number: int
    title: str
    round: Round
    late: int

    def __str__(self) -> str:
        late = f", without {self.late} that came too late" if self.late else ""
        score = "" if self.round.score == UNSCORED else f": {self.round.score}"
        return f"Finished {self.title} after {self.round.seconds:.0f} s{late}{score}."


@dataclass(frozen=True)
class RunFinished:
    """Every proof behind the model of ``task`` has settled. Amounts are in nano-SOLV."""

    task: bytes
    paid: int
    fees: int

    def __str__(self) -> str:
        return f"Paid {show_amount(self.paid)} for tasks and {show_amount(self.fees)} in fees."


Event = TaskSubmitted | TaskProgress | TaskReplaced | RoundFinished | RunFinished | Waiting


class Display:
    """Shows each event that it is called with: as bars in a terminal or a notebook, else as lines. Mutable."""

    def __init__(self, stream: IO[str] | None = None) -> None:
        self._stream, self._began = stream or sys.stdout, time.monotonic()
        ipython = sys.modules.get("IPython")
        self._notebook = ipython.display.display if ipython and hasattr(ipython.get_ipython(), "kernel") else None
        self._handle: Any = None
        self._bars: dict[str, str] = {}
        self._printed: dict[str, tuple[str, float]] = {}

    def __call__(self, event: Event) -> None:
        if isinstance(event, TaskProgress):
            self.show(event.name, event.snapshot)
        else:
            self._bars, self._handle = {}, None  # they stay as they are, above this line
            print_line(str(event), self._stream)

    def show(self, name: str, snapshot: Snapshot, note: str = "") -> None:
        """Draw a task, described by ``note`` or by its stage."""
        task, done, drawn, now = snapshot.task, snapshot.steps_done, len(self._bars), time.monotonic()
        bar, stage = ("━" * (BAR * done // task.spec.steps)).ljust(BAR, "─"), note or snapshot.stage
        loss = "" if snapshot.loss is None else f"  loss {snapshot.loss:.4f}"
        cost = show_amount(paid_for(task)) if snapshot.over else f"up to {show_amount(most_of(task.estimate), 'up')}"
        updates, total = map(snapshot.count_updates, (done, task.spec.steps))
        state = f"{updates:,}/{total:,}{loss}  {stage}{snapshot.time_left}"
        self._bars[name] = printable(f"{name}  {bar} {state}  {now - self._began:.0f} s  {cost}")
        if self._notebook is not None:
            content = {"text/plain": "\n".join(self._bars.values())}
            if self._handle is None:
                self._handle = self._notebook(content, raw=True, display_id=True)
            else:
                self._handle.update(content, raw=True)
        elif self._stream.isatty() and len(self._bars) < (size := shutil.get_terminal_size()).lines:
            lines = "".join(f"{line[: size.columns - 1]}\x1b[K\n" for line in self._bars.values())
            print("\x1b[F" * drawn + lines, end="", file=self._stream, flush=True)
        elif stage != (last := self._printed.get(name, ("", now)))[0] or now - last[1] >= QUIET_SECONDS:
            self._printed[name] = stage, now
            print_line(f"{name}: {state}", self._stream)
