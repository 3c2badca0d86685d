"""Eligibility: whether a worker can take a job, and if not, why. Draws, their records and estimates all ask here."""

from __future__ import annotations

from collections.abc import Callable, Collection
from enum import StrEnum
from typing import NamedTuple

from solvent.runtime.pallets import groups, system, workers
from solvent.runtime.pallets.tasks.footprints import Footprint, fits_limits
from solvent.runtime.pallets.tasks.spec import Options
from solvent.runtime.pallets.workers import consent, presence
from solvent.runtime.pallets.workers.storage import GAS
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


class Reason(StrEnum):
    """Why a worker cannot be drawn. The first that applies counts."""

    SUBMITTER = "submitter"
    """It submitted the task."""
    ROLE = "role"
    """It has or had another role in the task, such as solver."""
    REPLACED = "replaced"
    """It was drawn for this proof, and declined, missed a deadline or was refuted."""
    ALLOWLIST = "allowlist"
    """The task is private, and does not list it."""
    PRICE = "price"
    """It asks more than the task's price limit."""
    ABSENT = "paused"
    """Its ask is paused, or its renewal is overdue (`workers.presence`)."""
    VERSION = "version"
    """It has not declared the runtime version that the task needs."""
    FOOTPRINT = "footprint"
    """The task needs more memory or disk than it offers."""
    WINDOW = "window"
    """The task asks for a longer challenge window than its terms allow."""
    SPEED = "speed"
    """The task asks for a higher speed than its terms state."""
    PRIVATE = "private"
    """It does not take private tasks."""
    TOLERANT = "tolerant"
    """It does not take tolerant tasks."""
    BOND = "bond"
    """Its whole bond is too small for the job's lock."""
    STAKE_LIMIT = "stake_limit"
    """The job's stake is more than its terms allow."""
    CHANGED = "changed"
    """It changed its offer after the block that the draw goes by."""
    BUSY = "busy"
    """Other jobs take its capacity, or too much of its bond is locked or pledged."""


class Job(NamedTuple):
    """What a task requires of a worker in one role."""

    role: str
    """Solver or verifier."""
    submitter: bytes | None
    """The task's submitter; None in an estimate that does not name one."""
    price_limit: int
    """The highest ask that qualifies, per gas."""
    stake: int
    """The most that the job locks as stake."""
    least: int
    """The spare bond that a worker needs."""
    size: int
    """The measure that compares it with a worker's other jobs: gas for a solver, stake for a verifier."""
    rules: int
    """The earliest runtime version that a worker may have declared."""
    footprint: Footprint | None
    """The memory and disk that the task needs; None if they are unknown."""
    options: Options
    """The task's options, whose challenge window and minimum speed a worker's terms must allow."""
    allowlist: Collection[bytes] | None
    """The accounts that may be drawn for a private task; None for a public one."""
    leaves_half: bool
    """Whether the job must leave half of a bond unlocked (`Eligibility.spare`)."""
    is_tolerant: bool = False
    """Whether the task is in tolerant mode, to which a worker must have agreed."""


SpareBond = Callable[[State, bytes, str], int]


class Eligibility:
    """Judges workers for a job, whose draw goes by the offers at the end of block ``since``.

    :param barred: the accounts that have another role in the task.
    :param consume: charges a block for the work.
    :param spare_bond: `workers.spare_bond`, as the chain's runtime has it.
    """

    def __init__(
        self,
        state: State,
        job: Job,
        since: int,
        barred: Collection[bytes],
        consume: Callable[[int], None] = lambda weight: None,
        spare_bond: SpareBond = workers.spare_bond,
    ) -> None:
        self.state = state
        self.job = job
        self._since = since
        self._barred = frozenset(barred)
        self._consume = consume
        self._spare_bond = spare_bond
        self._market = workers.parameters(state)

    def qualifies(self, account: bytes) -> bool:
        """Return whether an account can take the job now."""
        worker = workers.WORKERS.get(self.state, (account, self.job.role))
        return worker is not None and self.find_reason(worker) is None

    def find_reason(self, worker: workers.Worker) -> Reason | None:
        """Return why a worker cannot take the job now, or None if it can."""
        job = self.job
        account = worker.account
        if account in self._barred:
            return Reason.SUBMITTER if account == job.submitter else Reason.ROLE
        is_private = job.allowlist is not None
        terms = workers.TERMS.get(self.state, (account, job.role))
        declaration = workers.KNOWLEDGE.get(self.state, (account, job.role))
        version = max(declaration.rules, system.FIRST_RULES) if declaration else system.FIRST_RULES
        spare = self.spare(worker)
        lockable = worker.bond // 2 if job.leaves_half else worker.bond
        obstacles = (
            (Reason.ALLOWLIST, job.allowlist is not None and account not in job.allowlist),
            (Reason.PRICE, worker.price > job.price_limit),
            (Reason.ABSENT, presence.is_absent(self.state, account, job.role)),
            (Reason.VERSION, version < job.rules),
            (Reason.FOOTPRINT, not fits_limits(self.state, job.footprint, account, job.role)),
            (Reason.WINDOW, job.options.challenge_blocks > (terms.longest_window if terms else 0)),
            (Reason.SPEED, job.options.minimum_speed > (terms.speed if terms else 0)),
            (Reason.PRIVATE, is_private and not consent.takes_private(terms, version)),
            (Reason.TOLERANT, job.is_tolerant and not consent.takes_tolerant(self.state, account, job.role)),
            (Reason.BOND, worker.bond < self._market.minimum_bond or lockable < job.least),
            (Reason.STAKE_LIMIT, terms is not None and min(job.stake, spare) > terms.maximum_stake),
            (Reason.CHANGED, self._last_change(worker, terms, declaration) > self._since),
            (Reason.BUSY, spare < job.least),
        )
        for reason, applies in obstacles:
            if applies:
                return reason
        return None if self._has_capacity(worker) else Reason.BUSY

    def spare(self, worker: workers.Worker) -> int:
        """Return how much of a worker's bond the job may lock.

        A private task names its verifiers, and costs next to nothing if they decline. So it must leave half of a bond,
        or it could keep chosen verifiers out of another draw.
        """
        spare = self._spare_bond(self.state, worker.account, worker.role)
        return min(spare, worker.bond // 2 - worker.locked) if self.job.leaves_half else spare

    def _last_change(
        self, worker: workers.Worker, terms: workers.Terms | None, declaration: workers.Knowledge | None
    ) -> int:
        """Return the last block in which a worker changed anything that decides about this job. Nobody may join a draw
        whose beacon it has seen."""
        opted_in_at = consent.TOLERATES.get(self.state, (worker.account, worker.role)) if self.job.is_tolerant else 0
        consents_by_version = opted_in_at is None or (self.job.allowlist is not None and terms is None)
        needs_version = self.job.rules > system.FIRST_RULES or consents_by_version
        declared_at = declaration.since if declaration and needs_version else 0
        return max(worker.since, terms.since if terms else 0, declared_at, opted_in_at or 0)

    def _has_capacity(self, worker: workers.Worker) -> bool:
        if len(worker.jobs) < worker.capacity:
            return True
        return len(worker.jobs) < self._market.maximum_capacity and self._outweighs_jobs(worker)

    def _outweighs_jobs(self, worker: workers.Worker) -> bool:
        """Return whether this job is larger than all of a worker's jobs together, so that it may exceed its capacity.

        Against a public job, only public ones count. Otherwise tiny or private tasks could keep a worker out of a draw.
        """
        if not consent.can_resume(self.state, worker.account, worker.role):
            return False
        excess = self.job.size
        for task_id in worker.jobs:
            self._consume(2 * CALLS["workers.ask"])
            if self.job.allowlist is not None or not groups.is_private(self.state, task_id):
                excess -= self._size_of(worker.account, task_id)
            if excess <= 0:
                return False
        return True

    def _size_of(self, who: bytes, task_id: bytes) -> int:
        """Return a job's size by a measure that its submitter pays for. A verifier is paid the price limit, so its
        stake will do. A solver may be paid far less, so its gas counts; a job of unknown gas is never outweighed."""
        if self.job.role == workers.VERIFIER:
            return workers.locked(self.state, who, task_id)
        return GAS.get(self.state, (who, task_id)) or self.job.size
