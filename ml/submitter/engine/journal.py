"""A run's write-ahead journal: one JSON file, replaced atomically before each call that can cost anything."""

from __future__ import annotations

import fcntl
import json
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from solvent.machine.directories import data_path
from solvent.ml.submitter.errors import JournalUnreadable, RunBusy
from solvent.ml.submitter.plan import Round
from solvent.ml.training.atomic_files import write_atomically

JOURNAL_FILE = "run.json"


@dataclass
class Entry:
    """A task of a run. Mutable."""

    round: int
    key: str
    name: str
    task: bytes
    escrow: int
    spec: bytes = b""
    """Set until the submission is complete. The same spec has the same id, which the chain accepts only once."""
    paid: int | None = None
    """What it has cost, once it is over: the chain prunes it in time."""
    is_settled: bool = False
    """Whether the interim proof that later rounds rest on has settled."""
    is_dropped: bool = False
    """Whether the run has given it up."""
    is_adopted: bool = False
    """Whether it was paid for before this run, and so outside its budget."""


@dataclass
class Journal:
    """Everything that another process needs to resume a run, apart from the account's secret. Mutable."""

    name: str
    chain: bytes
    account: bytes
    url: str
    plan: tuple[str, dict[str, Any]]
    """The plan's class, as ``module:name``, and its fields."""
    request: dict[str, Any]
    seed: int
    steps: tuple[int, int] | None = None
    """The part of the schedule to train, if the run began by adopting a task."""
    limit: int = 0
    """The budget in units."""
    covers_fees: bool = True
    """Whether transaction fees and holders' pay count against it."""
    fees: int = 0
    pending: list[tuple[int, int]] = field(default_factory=list)
    """The nonce and the most that it can cost, of each call whose outcome is unknown. `fees` includes them."""
    entries: list[Entry] = field(default_factory=list)
    rounds: list[Round] = field(default_factory=list)
    is_finished: bool = False
    extras: dict[str, str] = field(default_factory=dict)
    """Settings of whoever began the run, such as ``out``, the model's file."""
    created: float = field(default_factory=time.time)

    @classmethod
    def read(cls, folder: Path) -> Journal:
        """Read the journal in a run's folder. Raises `JournalUnreadable`."""
        try:
            return msgspec.convert(json.loads((folder / JOURNAL_FILE).read_bytes()), cls)
        except (OSError, ValueError) as error:
            raise JournalUnreadable(f"{folder / JOURNAL_FILE} cannot be read ({error}): restore it") from None

    def write(self, folder: Path) -> None:
        write_atomically(folder / JOURNAL_FILE, json.dumps(msgspec.to_builtins(self)).encode())

    def set_budget(self, budget: int) -> None:
        """Cap all that the run takes from the account, in units, including what it has paid."""
        self.limit = budget
        self.covers_fees = True

    def get_round(self, number: int) -> dict[str, Entry]:
        """Return the tasks of a round that were not abandoned, by key."""
        return {one.key: one for one in self.entries if one.round == number and not one.is_dropped}

    @property
    def paid(self) -> int:
        """Units that the tasks which are over have cost."""
        return sum(one.paid or 0 for one in self.entries)

    @property
    def latest(self) -> bytes | None:
        """The task with the best model of the latest finished round, else the first task."""
        first = next((one.task for one in self.get_round(0).values()), None)
        return self.rounds[-1].ranking[0].task if self.rounds else first


def list_runs() -> dict[Path, Journal]:
    """Return the runs on this machine by folder, the latest first."""
    found = {}
    for path in data_path("runs").glob(f"*/{JOURNAL_FILE}"):
        with suppress(JournalUnreadable):  # it must not hide the others; opening it says what is wrong
            found[path.parent] = Journal.read(path.parent)
    return dict(sorted(found.items(), key=lambda one: -one[1].created))


def find_run(task: bytes) -> Path | None:
    """Return the folder of the latest run on this machine that a task belongs to."""
    return next((path for path, run in list_runs().items() if any(one.task == task for one in run.entries)), None)


@contextmanager
def locked(folder: Path, name: str) -> Iterator[None]:
    """Lock a run, since two processes that advance it would pay twice. Raises `RunBusy`."""
    with (folder / "lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise RunBusy(f"another process or loop is advancing run {name!r}: wait for it, or stop it") from None
        yield
