"""Following a task with a progress bar."""

from __future__ import annotations

import time
from collections.abc import Iterable

from rich.console import Console
from rich.markup import escape
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TaskID, TextColumn

from solvent.cli.output import console as terminal
from solvent.cli.output import format_amount
from solvent.client import Client
from solvent.ml.submitter.leavers import KeyWatch
from solvent.ml.submitter.parts import most_of
from solvent.ml.submitter.snapshots import Snapshot, follow, follow_to_end, take_snapshot
from solvent.ml.submitter.training import paid_for


def loss_of(snapshot: Snapshot) -> str:
    """The loss as bars have it; empty before the first heartbeat."""
    return "" if snapshot.loss is None else f"loss {snapshot.loss:.4f}"


def cost_of(snapshot: Snapshot) -> str:
    """What a task has cost its submitter, or may cost while it is open."""
    if snapshot.over:
        return format_amount(paid_for(snapshot.task))
    return f"up to {format_amount(most_of(snapshot.task.estimate))}"


class TaskBar:
    """A progress bar for one task. Mutable; a context manager."""

    def __init__(self, console: Console, label: str, steps: int) -> None:
        columns = (
            TextColumn("{task.fields[label]}"),
            BarColumn(bar_width=30),
            MofNCompleteColumn(),
            TextColumn("{task.fields[loss]}"),
            TextColumn("[dim]{task.description}"),
            TextColumn("[dim]{task.fields[seconds]}"),
        )
        self.progress = Progress(*columns, console=console)
        self.bar = self.progress.add_task("", total=steps, label=label, loss="", seconds="")
        self.began = time.monotonic()

    def __enter__(self) -> TaskBar:
        self.progress.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.progress.stop()

    def show(self, snapshot: Snapshot, note: str = "") -> None:
        """Draw a snapshot, described by ``note`` or in a few words."""
        done, loss, seconds = snapshot.steps_done, loss_of(snapshot), f"{time.monotonic() - self.began:.0f} s"
        self.progress.update(self.bar, completed=done, loss=loss, description=note or snapshot.stage, seconds=seconds)


class TaskBars:
    """A progress bar for each of several trainings, by label. Mutable; a context manager."""

    def __init__(self, labels: Iterable[str], steps: int, is_quiet: bool) -> None:
        columns = (
            TextColumn("{task.fields[label]}"), BarColumn(bar_width=30), MofNCompleteColumn(),
            TextColumn("{task.fields[loss]}"), TextColumn("{task.fields[cost]}"), TextColumn("[dim]{task.description}"),
        )  # fmt: skip
        self.progress = Progress(*columns, console=terminal, disable=is_quiet)
        self.bars = dict[str, TaskID]()
        for label in labels:
            self.add(label, steps)

    def __enter__(self) -> TaskBars:
        self.progress.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.progress.stop()

    def add(self, label: str, steps: int) -> None:
        """One more bar, below the others."""
        self.bars[label] = self.progress.add_task("", total=steps, label=escape(label), loss="", cost="")

    def show(self, label: str, snapshot: Snapshot, first: int = 0, steps: int | None = None) -> None:
        """Draw a snapshot of a task that began after the ``first`` steps, on a bar of other ``steps`` if given."""
        done, loss, cost = first + snapshot.steps_done, loss_of(snapshot), cost_of(snapshot)
        self.progress.update(
            self.bars[label], total=steps, completed=done, loss=loss, cost=cost, description=snapshot.stage
        )


def watch_task(
    client: Client, name: bytes, label: str, timeout: float | None = None, is_quiet: bool = False, seed: bytes = b""
) -> Snapshot:
    """Follow a task until it is over or the time is up, with a progress bar unless ``is_quiet``; returns the last
    snapshot. With its submitter's ``seed``, its keys change when somebody leaves its group. Raises `UnknownTask`."""
    keys = KeyWatch.of_task(client, name, seed)
    if is_quiet:
        return follow_to_end(client, name, timeout, keys)
    snapshot = take_snapshot(client, name)
    with TaskBar(terminal, label, snapshot.task.spec.steps) as bar:
        for snapshot in follow(client, name, timeout, keys):
            bar.show(snapshot)
    return snapshot
