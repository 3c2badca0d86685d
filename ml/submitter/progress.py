"""The one display of a run's events: bars that are redrawn in a terminal or a notebook, and plain lines in a file."""

from __future__ import annotations

import shutil
import sys
import time
from typing import IO, Any

from solvent.amounts import format_amount
from solvent.ml.submitter.events import Event, TaskProgress
from solvent.ml.submitter.snapshots import Snapshot
from solvent.ml.submitter.terms import most_of, paid_for

BAR = 20
"""Characters of a full bar."""
QUIET_SECONDS = 30.0
"""In a file, a task whose stage stays the same gets a line so often."""


class Display:
    """Mutable. Call it with each event; it writes to ``stream``, by default stdout."""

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
            print(event, file=self._stream, flush=True)

    def show(self, name: str, snapshot: Snapshot, note: str = "") -> None:
        """Draw a task, described by ``note`` or by its stage."""
        task, done, drawn, now = snapshot.task, snapshot.steps_done, len(self._bars), time.monotonic()
        bar, stage = ("━" * (BAR * done // task.spec.steps)).ljust(BAR, "─"), note or snapshot.stage
        loss = "" if snapshot.loss is None else f"  loss {snapshot.loss:.4f}"
        cost = format_amount(paid_for(task)) if snapshot.over else f"up to {format_amount(most_of(task.estimate))}"
        state = f"{done:,}/{task.spec.steps:,}{loss}  {stage}{snapshot.time_left}"
        self._bars[name] = f"{name}  {bar} {state}  {now - self._began:.0f} s  {cost}"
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
            print(f"{name}: {state}", file=self._stream, flush=True)
