"""A whistleblower's estimate of the reward and the cost of checking a proof.

Who pays where something is false is whose claim it is: in an exact task the solver, in a tolerant one the verifier
that reported on it. The chance of that is read off the chain: of all proofs that came to an end, how many were voided,
or for how many a verifier was refuted, with a cautious prior for chains that have seen few. The reward is what one of
two challengers earns of that lock: somebody else may find the same, and a cheat may have a friend. The cost is the gas
of the replay at what a unit of gas costs this worker. So whistleblowers leave where nobody cheats, and come back as
soon as cheating shows, each by its own figures.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from solvent.ml.workers.common.session import Chain
from solvent.runtime.pallets import balances, workers
from solvent.runtime.pallets.proofs.rewards import spoils_share
from solvent.runtime.pallets.tasks import TOLERANT, Task, replayed_gas
from solvent.runtime.pallets.tasks.money import escrow_reason
from solvent.runtime.pallets.tasks.storage import SETTLED, TASKS

PRIOR_FALSE, PRIOR_PROOFS = 1, 20
"""What is believed before anything was seen: one claim in twenty is false."""


@dataclass(frozen=True)
class Record:
    """What became of the claims of one role on a chain."""

    stood: int
    refuted: int

    @property
    def chance(self) -> float:
        """The chance that the next one is false (the mean of a beta distribution)."""
        return (self.refuted + PRIOR_FALSE) / (self.stood + self.refuted + PRIOR_PROOFS)

    def __add__(self, other: Record) -> Record:
        return Record(self.stood + other.stood, self.refuted + other.refuted)


@dataclass(frozen=True)
class Records:
    """What became of proofs, which solvers answer for, and of what verifiers said of them and of tolerant tasks."""

    solvers: Record = Record(0, 0)
    verifiers: Record = Record(0, 0)

    def of(self, task: Task) -> Record:
        """The record of those whom a check of this task may find out."""
        return self.verifiers if task.spec.mode == TOLERANT else self.solvers

    def __add__(self, other: Records) -> Records:
        return Records(self.solvers + other.solvers, self.verifiers + other.verifiers)


class History:
    """What a whistleblower knows of a chain's tasks: those that are open, and what became of all others, each of which
    it reads once. Mutable."""

    def __init__(self, chain: Chain) -> None:
        self._chain = chain
        self._open: set[bytes] | None = None
        self._past = Records()

    def read(self) -> tuple[dict[bytes, Task], Records]:
        """The open tasks by name, and the record of all tasks until now."""
        start = escrow_reason(b"")
        holds = (reason for (_, reason), _ in self._chain.items(balances.HOLDS))
        names = {reason.removeprefix(start) for reason in holds if reason.startswith(start)}
        if self._open is None:
            self._past = read_records(task for name, task in self._chain.items(TASKS) if name not in names)
        else:
            ended = (self._chain.read(TASKS, name) for name in self._open - names)
            self._past += read_records(task for task in ended if task is not None)
        found = {name: self._chain.read(TASKS, name) for name in names}
        listed = {name: task for name, task in found.items() if task is not None}
        self._open = set(listed)
        return listed, self._past + read_records(listed.values())


@dataclass(frozen=True)
class Income:
    """What one check is expected to bring and to cost, in units of balance."""

    chance: float
    reward: int
    jackpots: int
    """Expected of forced errors: their chance, times half of what each pays, since somebody else may find it, too."""
    cost: int

    @property
    def expected(self) -> float:
        return self.chance * self.reward + self.jackpots

    @property
    def pays(self) -> bool:
        """Whether it brings more than it costs."""
        return self.expected > self.cost


def read_records(tasks: Iterable[Task]) -> Records:
    """How many proofs were settled, how many were voided (then alone a solver loses its whole lock), and of how many
    tasks a whistleblower was paid out of a verifier's lock."""
    settled = voided = refuted = 0
    for task in tasks:
        settled += task.status == SETTLED
        lost = (one.amount for one in task.slashes if one.role == workers.SOLVER)
        voided += sum(amount == task.estimate.solver_lock for amount in lost)
        refuted += any(one.role == "whistleblower" for one in task.payments)
    return Records(Record(settled, voided), Record(settled, refuted))


def estimate_income(task: Task, segments: Sequence[int], record: Record, price: int, jackpots: int) -> Income:
    """What replaying these segments of a task is expected to bring, at ``price`` for a unit of gas. A segment that
    several verifiers have reported on is named as often: the noise is each one's own."""
    lock = task.estimate.verifier_lock if task.spec.mode == TOLERANT else task.estimate.solver_lock
    gas = replayed_gas(task.spec, task.estimate, segments)
    return Income(record.chance, spoils_share(lock, 2), jackpots, gas * price)
