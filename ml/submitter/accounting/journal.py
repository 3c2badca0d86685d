"""A run's write-ahead journal: one JSON file, which is replaced atomically before each call that can cost anything.

The fields of `Entry` and `Journal` are the file's keys. To change them, add a step to `migrations.JOURNAL`.
"""

from __future__ import annotations

import pkgutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, fields
from enum import Enum, auto
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from solvent.machine.directories import data_path
from solvent.machine.file_locks import claim_file, is_locked
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.submitter import migrations
from solvent.ml.submitter.errors import InvalidRequest, JournalUnreadable, NewerFormat, RunBusy
from solvent.ml.submitter.plan import Plan, Round
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.tasks.task_files import Hosting
from solvent.ml.training.compiler_version import UNKNOWN
from solvent.runtime import codec
from solvent.runtime.pallets.tasks import TaskSpec

JOURNAL_FILE = "run.json"
BEFORE_THE_RUN = -1
"""The `Entry.round` of a task that belongs to no round, and is listed only for its cost."""

CHOSEN_TASK = "chosen"
"""The key in `Journal.extras` of the id of the task whose weights a trainer went back to at its end, in hex."""


class EntryState(Enum):
    """How far the submission of a task has come. `solvent.ml.submitter.engine.pay_once` takes it through both."""

    SENDING = auto()
    """The spec is journaled. The task may or may not be paid for: only the chain knows."""
    SUBMITTED = auto()
    """The task is on chain, and so are all the calls that belong to it."""


class PayingCall(NamedTuple):
    """The key and nonce of the call that pays for a task. While that nonce is unused, the call is in no block."""

    signer: bytes
    nonce: int


@dataclass
class Entry:
    """A task of a run. Amounts are in nano-SOLV. Mutable."""

    round: int
    key: str
    """The key of its job."""
    name: str
    task: bytes
    """Its id."""
    escrow: int
    spec: bytes = b""
    """The encoded spec while the task is being sent, and empty afterwards. This is how the file stores `state`."""
    paid: int | None = None
    """Its final cost; None until it has ended. The journal keeps this, since the chain prunes old tasks."""
    is_settled: bool = False
    """Whether the interim proof that later rounds rest on has settled."""
    is_dropped: bool = False
    """Whether the run has given it up. Its cost still counts."""
    is_adopted: bool = False
    """Whether it was paid for before this run, and so outside its budget."""
    may_be_paid: bool = True
    """False while no call can have paid for it."""
    sent_at: int | None = None
    """The chain's clock when its paying call was last sent, or it was adopted, if that is known."""
    paying_call: PayingCall | None = None
    """That call, if this run sent it."""
    is_archived: bool = False
    """Whether it has ended, and any evidence that the chain had of it is saved."""

    @property
    def state(self) -> EntryState:
        return EntryState.SENDING if self.spec else EntryState.SUBMITTED

    def mark_sending(self, spec: TaskSpec) -> None:
        """Enter `EntryState.SENDING`, and keep the spec that every attempt must send."""
        self.spec = codec.encode(spec)

    def mark_submitted(self) -> None:
        """Enter `EntryState.SUBMITTED`. From now on the chain has the spec."""
        self.spec = b""

    def read_spec(self) -> TaskSpec:
        """Return the spec of an entry that is `EntryState.SENDING`."""
        return codec.decode(self.spec, TaskSpec)

    @property
    def max_cost(self) -> int:
        """The most that the task can cost: its whole escrow until it has ended."""
        return self.escrow if self.paid is None else self.paid


class PendingCall(NamedTuple):
    """A call that may have been sent, and whose outcome is not journaled yet."""

    nonce: int
    max_cost: int
    """The most that it can cost besides an escrow, in nano-SOLV."""


class StoredPlan(NamedTuple):
    """A plan as the journal stores it."""

    name: str
    """A key of `BUILT_IN_PLANS`, or the class of a user's own plan as ``module:class``."""
    values: dict[str, Any]
    """Its fields."""


@dataclass
class Journal:
    """All that another process needs to resume a run, but the account's secret. Amounts are in nano-SOLV. Mutable."""

    name: str
    chain: bytes
    """The genesis hash."""
    account: bytes
    url: str
    """The node at which the run began."""
    plan: StoredPlan
    request: dict[str, Any]
    """The result of `describe_request`."""
    seed: int
    """The seed of the initial weights, dropout and the order of the samples."""
    steps: tuple[int, int] | None = None
    """The part of the schedule to train, if the run began by adopting a task."""
    limit: int = 0
    """The budget, which caps all that the run takes from the account."""
    covers_fees: bool = True
    """False only in a migrated journal whose user has capped the tasks alone, until it gets a budget."""
    fees: int = 0
    """Transaction fees and holders' pay so far, with each of the `pending` calls at its maximum."""
    pending: list[PendingCall] = field(default_factory=list)
    entries: list[Entry] = field(default_factory=list)
    rounds: list[Round] = field(default_factory=list)
    """The finished rounds."""
    is_finished: bool = False
    extras: dict[str, str] = field(default_factory=dict)
    """Settings of the command or call that began the run, such as ``out``, the model's file."""
    created: float = field(default_factory=time.time)
    former_name: str = ""
    """A second name that it answers to: the model's class, if the run was named after a repository or a folder."""
    compiler_version: int = UNKNOWN
    """The version of the compiler that made its tasks."""
    has_storage: bool = False
    """Whether `fees` counts the pay of all seats of a placement, though the chain refunds that of the unsigned ones."""

    @classmethod
    def read(cls, folder: Path) -> Journal:
        """Read the journal in a run's folder. Raises `JournalUnreadable`."""
        path = folder / JOURNAL_FILE
        try:
            return msgspec.convert(migrations.JOURNAL.read(path), cls)
        except (OSError, ValueError) as error:
            raise JournalUnreadable(f"{path} cannot be read ({error}): restore it") from None

    def write(self, folder: Path) -> None:
        """Replace the journal in a run's folder. A crash leaves either the old file or the new one."""
        migrations.JOURNAL.write(folder / JOURNAL_FILE, msgspec.to_builtins(self))

    def has_name(self, name: str) -> bool:
        """Return whether the run answers to a name."""
        return name in (self.name, self.former_name or self.name)

    def get_round(self, number: int) -> dict[str, Entry]:
        """Return the tasks of a round that were not dropped, by key."""
        return {entry.key: entry for entry in self.entries if entry.round == number and not entry.is_dropped}

    @property
    def current_round(self) -> int:
        """The number of the first round that has not finished."""
        return len(self.rounds)

    @property
    def current_entries(self) -> dict[str, Entry]:
        """The tasks of the current round that were not dropped, by key."""
        return self.get_round(self.current_round)

    @property
    def paid(self) -> int:
        """The cost of the tasks that have ended."""
        return sum(entry.paid for entry in self.entries if entry.paid is not None)

    @property
    def latest(self) -> bytes | None:
        """The task with the best model of the latest finished round, or else the first task, if there is one."""
        if self.rounds:
            return self.rounds[-1].ranking[0].task
        return next((entry.task for entry in self.get_round(0).values()), None)

    @property
    def result(self) -> bytes | None:
        """The task with the weights that the run ended with: the part that its trainer chose, or else `latest`."""
        return bytes.fromhex(self.extras.get(CHOSEN_TASK, "")) or self.latest

    @property
    def public_name(self) -> str:
        """The name that the run gives its tasks on chain; empty if they get none."""
        return self.extras.get("public", "")

    @property
    def training_digest(self) -> str:
        """The digest of the compiled training if `solvent.train` began the run; otherwise empty."""
        return self.extras.get("training", "")

    @property
    def evaluation_digest(self) -> str:
        """The digest of the run's evaluation; empty for a training."""
        return self.extras.get("evaluation", "")


# --- Plans and requests as JSON

BUILT_IN_PLANS = {
    "single": "solvent.ml.submitter.plan:Single",
    "parts": "solvent.ml.submitter.plan:Parts",
    "stops": "solvent.ml.submitter.plan:Stops",
    "checkpoint-stops": "solvent.ml.submitter.plan:CheckpointStops",
    "interim-stops": "solvent.ml.submitter.engine.interim_parts:InterimStops",
    "shards": "solvent.ml.workloads.shards:Shards",
    "sweep": "solvent.ml.workloads.sweep:Sweep",
}
"""The names that journals store, and where each class is today. So a plan's class may move or be renamed."""


def describe_plan(plan: Plan) -> StoredPlan:
    """Return a plan as the journal stores it."""
    class_path = f"{type(plan).__module__}:{type(plan).__qualname__}"
    name = next((name for name, path in BUILT_IN_PLANS.items() if path == class_path), class_path)
    return StoredPlan(name, msgspec.to_builtins(plan))


def read_plan(journal: Journal) -> Plan:
    """Return a journal's plan. Raises `InvalidRequest` if its class cannot be imported."""
    name, values = journal.plan
    class_path = BUILT_IN_PLANS.get(name, name)
    try:
        plan: Plan = msgspec.convert(values, pkgutil.resolve_name(class_path))
    except (ImportError, AttributeError) as error:
        raise InvalidRequest(f"run {journal.name!r} needs its plan {class_path} to be importable: {error}") from None
    return plan


def describe_request(request: Request) -> dict[str, Any]:
    """Return a request as the journal stores it: every field by its name, and the id of its base task in hex."""
    stored = asdict(request)
    start = request.start
    if start.base:
        base_field = "continues" if start.continues else "fine_tunes"
        stored["start"][base_field] = start.base.hex()
    return stored


def read_request(journal: Journal) -> Request:
    """Return a journal's request. A field that is not stored gets its default."""
    stored = journal.request
    values = {option.name: stored[option.name] for option in fields(Request) if option.name in stored}
    values["start"] = _read_start(stored["start"])
    values["hosting"] = msgspec.convert(stored["hosting"], Hosting)
    values["readers"] = tuple(stored["readers"])
    return Request(**values)


def _read_start(stored: dict[str, Any]) -> Start:
    values = dict(stored)
    for name, value in stored.items():
        if isinstance(value, str):  # a task's id
            values[name] = bytes.fromhex(value)
    return Start(**values)


# --- The runs on this machine


def list_runs() -> dict[Path, Journal]:
    """Return the runs on this machine by folder, the latest first. Raises `NewerFormat`."""
    journals = {}
    for path in data_path("runs").glob(f"*/{JOURNAL_FILE}"):
        try:
            journals[path.parent] = Journal.read(path.parent)
        except NewerFormat:
            raise
        except JournalUnreadable:  # it must not hide the others; opening it says what is wrong
            continue
    folders = sorted(journals, key=lambda folder: journals[folder].created, reverse=True)
    return {folder: journals[folder] for folder in folders}


def find_run(task: bytes) -> Path | None:
    """Return the folder of the latest run on this machine that a task belongs to."""
    for folder, journal in list_runs().items():
        if any(entry.task == task for entry in journal.entries):
            return folder
    return None


def find_run_by_name(name: str) -> Path | None:
    """Return the folder of the latest run on this machine that has a name."""
    for folder, journal in list_runs().items():
        if journal.has_name(name):
            return folder
    return None


def record_result(folder: Path, task: bytes) -> None:
    """Make a task the `Journal.result` of the run in a folder. Raises `RunBusy`."""
    journal = Journal.read(folder)
    if journal.result == task:
        return
    with locked(folder, journal.name):
        journal = Journal.read(folder)
        journal.extras[CHOSEN_TASK] = task.hex()
        journal.write(folder)


@contextmanager
def locked(folder: Path, name: str) -> Iterator[None]:
    """Lock a run, since two processes that advance it would pay twice. Raises `RunBusy`.

    The system releases the lock when its process ends, so a crash leaves none behind.
    """
    with (folder / "lock").open("w") as file:
        try:
            claim_file(file)
        except BlockingIOError:
            raise RunBusy(f"another process or loop is advancing run {name!r}: wait for it, or stop it") from None
        yield


def is_advancing(folder: Path) -> bool:
    """Return whether a thread or a process is advancing the run in a folder."""
    try:
        return is_locked(folder / "lock")
    except FileNotFoundError:
        return False
