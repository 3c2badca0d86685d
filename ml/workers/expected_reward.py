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

from solvent.ml.workers.service.session import Chain
from solvent.runtime.pallets import balances, workers
from solvent.runtime.pallets.proofs.rewards import compute_winner_share
from solvent.runtime.pallets.tasks import TOLERANT, Task, replayed_gas
from solvent.runtime.pallets.tasks.accounting import escrow_reason
from solvent.runtime.pallets.tasks.storage import SETTLED, TASKS

# The prior: before anything was seen, one claim in twenty is assumed to be false.
PRIOR_FALSE = 1
PRIOR_PROOFS = 20


@dataclass(frozen=True)
class Record:
    """The outcomes of one role's claims on a chain."""

    stood: int
    refuted: int

    @property
    def chance(self) -> float:
        """The chance that the role's next claim is false (the mean of a beta distribution)."""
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
    """A chain's open tasks, and the outcomes of the ended ones, each of which is read only once. Mutable."""

    def __init__(self, chain: Chain) -> None:
        self._chain = chain
        self._open: set[bytes] | None = None
        self._past = Records()

    def read(self) -> tuple[dict[bytes, Task], Records]:
        """Return the open tasks by id, and the record of all tasks until now."""
        # A task is open while its escrow is held, and there are far fewer holds than tasks.
        prefix = escrow_reason(b"")
        reasons = (reason for (_, reason), _ in self._chain.items(balances.HOLDS))
        open_ids = {reason.removeprefix(prefix) for reason in reasons if reason.startswith(prefix)}
        if self._open is None:
            self._past = read_records(task for task_id, task in self._chain.items(TASKS) if task_id not in open_ids)
        else:
            ended = (self._chain.read(TASKS, task_id) for task_id in self._open - open_ids)
            self._past += read_records(task for task in ended if task is not None)
        open_tasks = {}
        for task_id in open_ids:
            task = self._chain.read(TASKS, task_id)
            if task is not None:
                open_tasks[task_id] = task
        self._open = set(open_tasks)
        return open_tasks, self._past + read_records(open_tasks.values())


@dataclass(frozen=True)
class Income:
    """The expected reward and cost of one check, in units."""

    chance: float
    reward: int
    jackpots: int
    """The expected reward for forced errors: their chance times half a jackpot, since another may find them too."""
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
    settled = 0
    voided = 0
    refuted = 0
    for task in tasks:
        if task.status == SETTLED:
            settled += 1
        for slash in task.slashes:
            if slash.role == workers.SOLVER and slash.amount == task.estimate.solver_lock:
                voided += 1
        if any(payment.role == "whistleblower" for payment in task.payments):
            refuted += 1
    return Records(Record(settled, voided), Record(settled, refuted))


def estimate_income(
    task: Task,
    segments: Sequence[int],
    record: Record,
    price: int,
    jackpots: int,
    operations: Sequence[int] | None = None,
) -> Income:
    """Estimate the reward and cost of replaying these segments, at ``price`` per unit of gas. A segment is listed once
    for each verifier that reported on it, since each has its own noise.

    :param operations: those of each training segment, if the task has several step programs.
    """
    lock = task.estimate.verifier_lock if task.spec.mode == TOLERANT else task.estimate.solver_lock
    gas = replayed_gas(task.spec, task.estimate, segments, operations)
    return Income(record.chance, compute_winner_share(lock, 2), jackpots, gas * price)
