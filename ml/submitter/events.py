"""What a `Run` reports. ``str(event)`` is a line for people."""

from __future__ import annotations

from dataclasses import dataclass

from solvent.amounts import format_amount
from solvent.ml.submitter.plan import UNSCORED, Round
from solvent.ml.submitter.snapshots import Snapshot
from solvent.ml.submitter.waiting import Waiting


@dataclass(frozen=True)
class TaskSubmitted:
    """A task is on chain under a local name, and its escrow is held."""

    name: str
    task: bytes

    def __str__(self) -> str:
        return f"Submitted {self.name} as task 0x{self.task.hex()}"


@dataclass(frozen=True)
class TaskProgress:
    """The state of a task, when it changes and every two seconds. ``key`` is its job's."""

    name: str
    key: str
    snapshot: Snapshot

    def __str__(self) -> str:
        return f"{self.name}: {self.snapshot}{self.snapshot.time_left}"


@dataclass(frozen=True)
class TaskReplaced:
    """A task is given up. If its proof was refuted, what was built on it is done again."""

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
    """Every proof behind the model of ``task`` has settled. Amounts are in units."""

    task: bytes
    paid: int
    fees: int

    def __str__(self) -> str:
        return f"Paid {format_amount(self.paid)} for tasks and {format_amount(self.fees)} in fees."


Event = TaskSubmitted | TaskProgress | TaskReplaced | RoundFinished | RunFinished | Waiting
