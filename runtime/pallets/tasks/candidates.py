"""Candidates of a task's draws: the stakes that were committed before the beacon, and which of them qualify now."""

from __future__ import annotations

from collections.abc import Collection

from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import groups, workers
from solvent.runtime.pallets.tasks.footprints import FOOTPRINTS, has_room
from solvent.runtime.pallets.tasks.money import predates_upgrade
from solvent.runtime.pallets.tasks.needs import needed_rules
from solvent.runtime.pallets.tasks.reserves import Reservation
from solvent.runtime.pallets.tasks.spec import task_id
from solvent.runtime.pallets.tasks.storage import OPTIONS, Task, options_of
from solvent.runtime.pallets.workers import consent
from solvent.runtime.pallets.workers.auction import draw_solver
from solvent.runtime.pallets.workers.storage import GAS
from solvent.runtime.weights import CALLS


class Candidates:
    """The workers in ``role`` as they stood at the end of block ``since``, for a job that locks ``lock``.

    One qualifies if it is not ``barred``, has not changed its offer since, and has the capacity, the free bond, the
    runtime version, the machine and the consent that the job requires. With ``least``, that much free bond is enough.
    """

    def __init__(
        self,
        ctx: Context,
        task: Task,
        role: str,
        since: int,
        lock: Reservation,
        barred: Collection[bytes],
        least: int | None = None,
    ) -> None:
        state, name = ctx.state, task_id(task.spec)
        self._ctx, self._role, self._since, self._stake = ctx, role, since, lock.stake
        self._limit, self._barred = task.spec.price_limit, frozenset(barred)
        self._size = task.estimate.gas if role == workers.SOLVER else lock.stake
        self._least = lock.total if least is None else least
        self._rules, self._footprint = needed_rules(state, name), FOOTPRINTS.get(state, name)
        if role == workers.SOLVER and OPTIONS.contains(state, name):  # earlier releases cannot limit their stake
            self._rules = max(self._rules, consent.CONSENT_SINCE)
        self._options = options_of(state, name)
        allowed = groups.allowlist(ctx, name)
        ctx.consume(CALLS["sortition.candidate"] * len(allowed or ()))
        self._is_private = allowed is not None
        self._leaves_half = self._is_private and role == workers.VERIFIER and not predates_upgrade(state, task)
        self._stakes = workers.STAKES[role].committed(state, since, allowed)

    def count(self) -> int:
        """Return how many asked at most the task's limit, whether they qualify or not."""
        return self._stakes.total(self._limit)[1]

    def draw(self, randomness: bytes, count: int) -> tuple[bytes, ...]:
        """Return up to ``count`` verifiers."""
        return self._stakes.draw(self._ctx, randomness, count, self.qualifies, self._limit)

    def auction(self, randomness: bytes) -> workers.Choice | None:
        """Return the solver and its price."""
        return draw_solver(self._ctx, self._stakes, self._limit, randomness, self.qualifies, self._committed_stake)

    def qualifies(self, account: bytes) -> bool:
        """Return whether an account can take the job now."""
        state, role, since = self._ctx.state, self._role, self._since
        worker = None if account in self._barred else workers.WORKERS.get(state, (account, role))
        if worker is None:
            return False
        if len(worker.jobs) >= worker.capacity > 0 and self._outweighs_jobs(worker):
            worker = replace(worker, capacity=workers.parameters(state).maximum_capacity)
        if not workers.is_available(state, worker, self._least, since, self._rules):
            return False
        if (spare := self.spare(account)) < self._least:
            return False
        stake = min(self._stake, spare)
        asked = self._options.challenge_blocks, self._options.minimum_speed
        has_agreed = consent.accepts(state, account, role, stake, self._is_private, since, asked)
        return has_agreed and has_room(state, self._footprint, account, role)

    def spare(self, account: bytes) -> int:
        """Return how much of a worker's bond the job may lock. A private task names its verifiers, and costs next to
        nothing if they decline. So it leaves half of a bond, or it could keep chosen verifiers out of another draw."""
        spare = workers.spare_bond(self._ctx.state, account, self._role)
        if not self._leaves_half:
            return spare
        worker = workers.require_worker(self._ctx.state, account, self._role)
        return min(spare, worker.bond // 2 - worker.locked)

    def _outweighs_jobs(self, worker: workers.Worker) -> bool:
        """Return whether a worker takes a job beyond its capacity: if that is larger than all its jobs together, of
        which a public job counts only public ones. Otherwise tiny or private tasks could keep it out of a draw."""
        state, who, left = self._ctx.state, worker.account, self._size
        if not consent.can_resume(state, who, self._role):
            return False
        for job in worker.jobs:
            self._ctx.consume(2 * CALLS["workers.ask"])
            if self._is_private or not groups.is_closed(state, job):
                left -= self._size_of(who, job)
            if left <= 0:
                return False
        return True

    def _size_of(self, who: bytes, job: bytes) -> int:
        """Return a job's size by a measure that its submitter pays for. A verifier is paid the price limit, so its
        stake will do. A solver may be paid far less, so its gas counts; a job of unknown gas is never outweighed."""
        if self._role == workers.VERIFIER:
            return workers.locked(self._ctx.state, who, job)
        return GAS.get(self._ctx.state, (who, job)) or self._size

    def _committed_stake(self, account: bytes) -> int:
        return workers.STAKES[self._role].offer(self._ctx.state, self._since, account).stake
