"""A whistleblower's estimate of the reward and the cost of checking a proof.

A false claim is paid for by its author: the solver in an exact task, and the reporting verifier in a tolerant one. The
chance of finding one is estimated from the chain: the share of ended proofs that were voided, or in which a verifier
was refuted, with a cautious prior for chains that have seen few. The reward is the share of one of two challengers,
since another may find the same error and a cheater may have an accomplice. The cost is the replay's gas at this
worker's cost per gas. So whistleblowers leave when nobody cheats, and return when cheating appears.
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
    """The outcomes of one role's claims on a chain."""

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
    """The outcomes of solvers' proofs, and of verifiers' claims about proofs and tolerant tasks."""

    solvers: Record = Record(0, 0)
    verifiers: Record = Record(0, 0)

    def of(self, task: Task) -> Record:
        """Return the record of the role whose false claims a check of this task may find."""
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
        """Return the open tasks by name, and the record of all tasks until now."""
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
    """The expected reward and cost of one check, in units."""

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
        """Whether the expected reward exceeds the cost."""
        return self.expected > self.cost


def read_records(tasks: Iterable[Task]) -> Records:
    """Count the settled proofs, the voided ones (only then does a solver lose its whole lock), and the tasks in which a
    whistleblower was paid from a verifier's lock."""
    settled = voided = refuted = 0
    for task in tasks:
        settled += task.status == SETTLED
        lost = (one.amount for one in task.slashes if one.role == workers.SOLVER)
        voided += sum(amount == task.estimate.solver_lock for amount in lost)
        refuted += any(one.role == "whistleblower" for one in task.payments)
    return Records(Record(settled, voided), Record(settled, refuted))


def estimate_income(task: Task, segments: Sequence[int], record: Record, price: int, jackpots: int) -> Income:
    """Estimate the reward and cost of replaying these segments, at ``price`` per unit of gas. A segment is listed once
    for each verifier that reported on it, since each has its own noise."""
    lock = task.estimate.verifier_lock if task.spec.mode == TOLERANT else task.estimate.solver_lock
    gas = replayed_gas(task.spec, task.estimate, segments)
    return Income(record.chance, spoils_share(lock, 2), jackpots, gas * price)
