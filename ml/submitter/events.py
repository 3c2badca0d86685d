"""The events that a `Run` yields, and their display. ``str(event)`` is a line for people."""

from __future__ import annotations

import shutil
import sys
import time
from dataclasses import dataclass
from typing import IO, Any, NamedTuple

from solvent.amounts import show_amount
from solvent.ml.progress import LogPace, note_line
from solvent.ml.submitter.plan import UNSCORED, Round
from solvent.ml.submitter.pricing.costs import has_pruned_payments, maximum_cost, paid_for
from solvent.ml.submitter.retry import Waiting
from solvent.ml.submitter.tasks.snapshots import Snapshot
from solvent.text.terminal import print_line, printable

BAR_WIDTH = 20
"""The characters of a full progress bar."""
CLEAR_REST_OF_LINE = "\x1b[K"
CURSOR_TO_PREVIOUS_LINE = "\x1b[F"
QUIET_SECONDS = 7.0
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
    """A round has ended. ``late`` is the number of its tasks that were left out, because they were late or failed.

    ``number`` counts from 0. After a refuted proof, rounds are repeated with the same numbers.
    """

    number: int
    title: str
    round: Round
    late: int

    def __str__(self) -> str:
        late = f", without {self.late} that failed or came too late" if self.late else ""
        score = "" if self.round.score == UNSCORED else f": {self.round.score}"
        return f"Finished {self.title} after {self.round.seconds:.0f} s{late}{score}."


@dataclass(frozen=True)
class RunFinished:
    """The run's model is final: ``task``, which produced it, and the tasks that it builds on have settled.

    ``paid`` is for the tasks, and ``fees`` are the transaction and storage fees, both in nano-SOLV. If the run
    ``has_storage``, ``fees`` is an upper bound: the chain refunds the pay for receipts that nobody signed.
    """

    task: bytes
    paid: int
    fees: int
    has_storage: bool = False

    def __str__(self) -> str:
        fees = f"up to {show_amount(self.fees, 'up')}" if self.has_storage else show_amount(self.fees)
        return f"Paid {show_amount(self.paid)} for tasks and {fees} in fees."


Event = TaskSubmitted | TaskProgress | TaskReplaced | RoundFinished | RunFinished | Waiting


class _PrintedLine(NamedTuple):
    """The stage that a task's last line showed, and when it was printed, by `time.monotonic`."""

    stage: str
    time: float


class Display:
    """Shows each event that it is called with: as bars in a terminal or a notebook, else as lines. Mutable."""

    def __init__(self, stream: IO[str] | None = None) -> None:
        self._stream = stream or sys.stdout
        self._began = time.monotonic()
        self._display_in_notebook = _find_notebook_display()
        self._notebook_output: Any = None
        """The handle of the cell output that has the current bars."""
        self._bars: dict[str, str] = {}
        """The bars that are still redrawn, by task name."""
        self._last_lines: dict[str, _PrintedLine] = {}

    def __call__(self, event: Event) -> None:
        if isinstance(event, TaskProgress):
            self.show(event.name, event.snapshot)
        else:
            self.print(str(event))

    def print(self, line: str) -> None:
        """Print a line. The current bars stay as they are, above it."""
        self._bars = {}
        self._notebook_output = None
        print_line(line, self._stream, is_prose=False)

    def clear(self) -> None:
        """Erase the bars from a terminal, so that other code can print. The next report draws them again below."""
        if self._display_in_notebook is None and self._stream.isatty():
            erase = (CURSOR_TO_PREVIOUS_LINE + CLEAR_REST_OF_LINE) * len(self._bars)
            print(erase, end="", file=self._stream, flush=True)
            self._bars = {}

    def count(self, snapshot: Snapshot) -> tuple[int, int]:
        """Return the optimizer updates that a task's bar shows as done, and their total."""
        return snapshot.count_updates(snapshot.steps_done), snapshot.count_updates(snapshot.task.spec.steps)

    def show(self, name: str, snapshot: Snapshot, note: str = "") -> None:
        """Draw a task, described by ``note`` or by its stage."""
        now = time.monotonic()
        stage = note or snapshot.stage
        done, total = self.count(snapshot)
        loss = f"  loss {snapshot.loss:.4f}" if snapshot.has_training_loss else ""
        progress = f"{done:,}/{total:,}{loss}  {stage}{snapshot.time_left}"
        drawn_bars = len(self._bars)
        elapsed = f"{now - self._began:.0f} s"
        bar = _draw_bar(done, total)
        self._bars[name] = printable(f"{name}  {bar} {progress}  {elapsed}  {_describe_cost(snapshot)}")

        if self._display_in_notebook is not None:
            self._redraw_in_notebook()
        elif self._stream.isatty() and len(self._bars) < shutil.get_terminal_size().lines:
            self._redraw_in_terminal(drawn_bars)
        elif not self._repeats_silence(name, stage, snapshot) and self._take_turn(name, stage, now):
            print_line(f"{name}: {progress}", self._stream, is_prose=False)

    def _repeats_silence(self, name: str, stage: str, snapshot: Snapshot) -> bool:
        """Return whether a task's last line said the same of its silent workers, who make no progress to show."""
        last = self._last_lines.get(name)
        return bool(snapshot.silences) and last is not None and last.stage == stage

    def _take_turn(self, name: str, stage: str, now: float) -> bool:
        """Return whether a log file gets a line for this report, and count it as printed."""
        last = self._last_lines.get(name, _PrintedLine(stage="", time=now))
        if stage == last.stage and now - last.time < QUIET_SECONDS:
            return False
        self._last_lines[name] = _PrintedLine(stage, now)
        note_line()
        return True

    def _redraw_in_notebook(self) -> None:
        content = {"text/plain": "\n".join(self._bars.values())}
        if self._notebook_output is None:
            self._notebook_output = self._display_in_notebook(content, raw=True, display_id=True)
        else:
            self._notebook_output.update(content, raw=True)

    def _redraw_in_terminal(self, drawn_bars: int) -> None:
        width = shutil.get_terminal_size().columns - 1  # a line that wraps could not be overwritten
        lines = "".join(f"{bar[:width]}{CLEAR_REST_OF_LINE}\n" for bar in self._bars.values())
        print(CURSOR_TO_PREVIOUS_LINE * drawn_bars + lines, end="", file=self._stream, flush=True)


class BriefDisplay(Display):
    """A `Display` for a call that prints its own result. It leaves short stages out of a log file. Mutable."""

    def __init__(self, stream: IO[str] | None = None) -> None:
        super().__init__(stream)
        self._pace = LogPace()
        self._stage = ""
        self._stage_began = self._began

    def _take_turn(self, name: str, stage: str, now: float) -> bool:
        if stage != self._stage:
            self._stage = stage
            self._stage_began = now
        return self._pace.take_turn(now, self._stage_began)


def _find_notebook_display() -> Any:
    """Return IPython's ``display`` function if this process is a notebook's kernel; otherwise None."""
    ipython = sys.modules.get("IPython")
    if ipython and hasattr(ipython.get_ipython(), "kernel"):
        return ipython.display.display
    return None


def _draw_bar(done: int, total: int) -> str:
    filled = BAR_WIDTH * done // max(total, 1)
    return ("━" * filled).ljust(BAR_WIDTH, "─")


def _describe_cost(snapshot: Snapshot) -> str:
    if snapshot.over and not has_pruned_payments(snapshot.task):
        return f"{show_amount(paid_for(snapshot.task))} + fees"
    return f"up to {show_amount(maximum_cost(snapshot.task.estimate), 'up')} + fees"
