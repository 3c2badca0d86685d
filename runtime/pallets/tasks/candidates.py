"""Candidates of a task's draws: the stakes that were committed before the beacon, and which of them qualify now."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import groups, system, workers
from solvent.runtime.pallets.tasks.accounting import predates_upgrade
from solvent.runtime.pallets.tasks.eligibility import Eligibility, Job, Reason
from solvent.runtime.pallets.tasks.footprints import FOOTPRINTS
from solvent.runtime.pallets.tasks.pool import (
    COUNTED,
    USED_UP,
    Pool,
    Portion,
    build_pool,
    compute_required_stake,
    sample_stakes,
)
from solvent.runtime.pallets.tasks.required_version import needs_slashable_solver, required_version_of
from solvent.runtime.pallets.tasks.reserves import Reservation
from solvent.runtime.pallets.tasks.spec import TOLERANT, compute_task_id
from solvent.runtime.pallets.tasks.storage import Task, options_of, requirements_of
from solvent.runtime.pallets.workers import consent, presence
from solvent.runtime.pallets.workers.auction import draw_solver
from solvent.runtime.pallets.workers.bonds import roster_size
from solvent.runtime.state import State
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
        self._ctx = ctx
        self._task = task
        self._since = since
        self._job = _build_job(ctx, task, role, lock.stake, lock.total if least is None else least)
        ctx.consume(CALLS["sortition.candidate"] * len(self._job.allowlist or ()))
        self._eligibility = Eligibility(ctx.state, self._job, since, barred, ctx.consume)
        self._stakes = workers.STAKES[role].committed(ctx.state, since, self._job.allowlist)

    def count(self) -> int:
        """Return how many workers asked at most the task's price limit, whether they qualify or not."""
        return self._stakes.total(self._job.price_limit)[1]

    def draw(self, randomness: bytes, count: int) -> tuple[bytes, ...]:
        """Draw up to ``count`` qualifying workers, weighted by stake."""
        return self._stakes.draw(self._ctx, randomness, count, self.qualifies, self._job.price_limit)

    def seek_present(self, count: int, seen_since: int) -> bool:
        """Return whether ``count`` workers qualify and were seen since that clock height. If not, call the roll of
        those that were not seen. Workers that send no renewals cannot answer, and always count."""
        ctx = self._ctx
        role = self._job.role
        unseen = []

        def is_present(account: bytes) -> bool:
            ctx.consume(CALLS["sortition.candidate"])
            if not self.qualifies(account):
                return False
            last_seen = presence.last_seen(ctx.state, account, role) or 0
            if last_seen < seen_since and presence.is_renewing(ctx.state, account, role):
                unseen.append(account)
                return False
            return True

        if len(self._stakes.draw(ctx, ctx.parent_hash, count, is_present, self._job.price_limit)) == count:
            return True
        presence.call_roll(ctx, unseen, role)
        return False

    def auction(self, randomness: bytes) -> workers.Choice | None:
        """Draw the solver and its price, or return None if none is found (`workers.auction`)."""
        limit = self._job.price_limit
        return draw_solver(self._ctx, self._stakes, limit, randomness, self.qualifies, self._committed_stake)

    def qualifies(self, account: bytes) -> bool:
        """Return whether an account can take the job now."""
        return self._eligibility.qualifies(account)

    def spare(self, account: bytes) -> int:
        """Return how much of a worker's bond the job may lock."""
        return self._eligibility.spare(workers.require_worker(self._ctx.state, account, self._job.role))

    def pool(self, randomness: bytes, drawn: Collection[bytes] = (), replaced: Collection[bytes] = ()) -> Pool:
        """Return the pool of those who qualify. Verifiers that were ``drawn`` from it earlier still belong to it,
        unless they were ``replaced``. On a large network, ``randomness`` selects a sample.

        Only hooks may call it. Counting takes the block's ordinary share: a few pools would fill the reserved one, so
        that a busy market would pause the clock.
        """
        state = self._ctx.state
        role = self._job.role

        def judge(account: bytes, stake: int | None = None, verifiers: int = PARTS) -> Portion:
            self._ctx.consume_normal(CALLS["sortition.candidate"])
            worker = workers.WORKERS.get(state, (account, role))
            if worker is None:
                return Portion(reason=Reason.CHANGED, stake=stake or 0, verifiers=verifiers)
            reason: Reason | None
            if account in replaced:
                reason = Reason.REPLACED
            elif account in drawn:
                reason = None
            else:
                reason = self._eligibility.find_reason(worker)
            if reason in USED_UP and presence.is_absent(state, account, role):
                reason = Reason.ABSENT
            return Portion(reason=reason, stake=worker.bond if stake is None else stake, verifiers=verifiers)

        def judge_sample() -> Iterator[Portion]:
            for account, represented, stake in sample_stakes(self._stakes, b"pool" + randomness):
                yield judge(account, represented, represented * PARTS // stake)

        self._ctx.consume(CALLS["sortition.draw"])
        if roster_size(state, role) <= COUNTED:
            return build_pool(map(judge, workers.roster(state, role)))
        portions = list(judge_sample())
        if self._job.allowlist is not None:
            portions.append(self._count_unlisted())
        return build_pool(portions, sampled=True)

    def required_stake(self, pool: Pool) -> int:
        """Return the stake that the task waits for, given the present ``pool``."""
        return compute_required_stake(
            requirements_of(self._ctx.state, compute_task_id(self._task.spec)).pool_stake, pool
        )

    def _count_unlisted(self) -> Portion:
        """Return the stake of the workers that are not on a private task's allowlist."""
        all_stake, all_count = workers.STAKES[self._job.role].committed(self._ctx.state, self._since).total()
        listed_stake, listed_count = self._stakes.total()
        return Portion(
            reason=Reason.ALLOWLIST, stake=all_stake - listed_stake, verifiers=(all_count - listed_count) * PARTS
        )

    def _committed_stake(self, account: bytes) -> int:
        return workers.STAKES[self._job.role].offer(self._ctx.state, self._since, account).stake


def build_dry_run(state: State) -> Context:
    """Return a context in which a client can try a draw on the state after a block."""
    number = system.NUMBER.get(state)
    parent_hash = system.block_hash(state, number - 1) or bytes(32)
    return Context(state=state, number=number, clock=system.CLOCK.get(state), author=bytes(32), parent_hash=parent_hash)


def _build_job(ctx: Context, task: Task, role: str, stake: int, least: int) -> Job:
    """Collect what a task requires of a worker in ``role``."""
    state = ctx.state
    task_id = compute_task_id(task.spec)
    version = required_version_of(state, task_id)
    if role == workers.SOLVER and needs_slashable_solver(state, task_id):
        version = max(version, consent.CONSENT_SINCE)
    allowlist = groups.allowlist(ctx, task_id)
    return Job(
        role=role,
        submitter=task.submitter,
        price_limit=task.spec.price_limit,
        stake=stake,
        least=least,
        size=task.estimate.gas if role == workers.SOLVER else stake,
        rules=version,
        footprint=FOOTPRINTS.get(state, task_id),
        options=options_of(state, task_id),
        allowlist=allowlist,
        leaves_half=allowlist is not None and role == workers.VERIFIER and not predates_upgrade(state, task),
        is_tolerant=task.spec.mode == TOLERANT,
    )
