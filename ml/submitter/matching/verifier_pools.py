"""Who could be drawn for a task, and the chance that such a verifier catches a false segment.

The guarantee assumes that a part of *all* verifier stake, a fifth on every preset, is careless or colludes. All of that
stake may be in a task's pool, and then weighs the more, the narrower the pool is.
"""

from __future__ import annotations

import copy
from collections.abc import Collection, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, cast

from solvent.client import Client
from solvent.ml.submitter.matching.worker_snapshot import WorkerSnapshot, build_state
from solvent.runtime.codec import encode, replace
from solvent.runtime.market_parameters import PARTS, MarketParameters
from solvent.runtime.pallets import blobs, system, tasks, workers
from solvent.runtime.pallets.tasks import NO_OPTIONS, Options, TaskSpec
from solvent.runtime.pallets.tasks.frozen import list_changing_sizes, locate_frozen
from solvent.runtime.pallets.tasks.pricing import count_audited
from solvent.runtime.pallets.tasks.programs import check_bytes, check_steps
from solvent.runtime.pallets.tasks.reserves import Reservation
from solvent.runtime.pallets.tasks.size_limits import sealed_sizes
from solvent.runtime.pallets.workers import consent
from solvent.runtime.releases.quotes import pool_as_of

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


def compute_catch_chance(bonds: Sequence[int], stake: int, bad_stake: int, draws: int, smallest: int) -> int:
    """Return the least chance, in parts, that a drawn verifier is honest, whichever of the ``draws`` it is.

    Verifiers are drawn by stake without replacement. So the last one is honest less often than the first if the honest
    stake is in a few large bonds. After k draws, at least ``stake`` less the k largest bonds is left, and a given
    verifier is among those left with at most the chance 1 - k * smallest / stake. The bound is exact if all bonds are
    equal.

    :param bonds: the pool's bonds, the largest first.
    :param stake: their sum, or less, for whatever part of the pool has that much.
    :param bad_stake: the stake that is careless or colludes, in units times parts.
    :param smallest: the smallest bond of any verifier. One outside the pool may join it before the draw.
    """
    earlier_draws = draws - 1
    least_left = stake - sum(bonds[:earlier_draws])
    if least_left <= 0:
        return 0
    most_left = stake - earlier_draws * smallest
    bad_chance = -(-bad_stake * most_left // (stake * least_left))
    return max(PARTS - bad_chance, 0)


class Pools:
    """The pools of one bundle under different terms. Mutable: it computes each pool once."""

    def __init__(
        self, client: Client, bundle: Bundle, worker_snapshot: WorkerSnapshot, allowlist: Collection[bytes] | None
    ) -> None:
        self.market: MarketParameters = client.read(system.PARAMETERS).market
        self.allowlist = allowlist
        self.omits_frozen = False
        """Whether the task's demands leave its frozen tensors out, which older workers cannot do."""
        self._programs = bundle.record.train, bundle.record.init
        self._submitter = worker_snapshot.submitter or None
        self._state = build_state(client, worker_snapshot)
        self._estimates: dict[tuple[int, int, int, Options], tasks.PoolEstimate] = {}

    def omitting_frozen(self) -> Pools:
        """Return the pools of the same bundle if its demands leave the frozen tensors out."""
        pools = copy.copy(self)
        pools.omits_frozen = True
        pools._estimates = {}
        return pools

    def estimate(self, spec: TaskSpec, options: Options) -> tasks.PoolEstimate:
        """Return the verifiers that could be drawn."""
        options = replace(options, deterred=0, value=0)  # these change only the solver's stake
        key = spec.price_limit, spec.checkpoint_interval, count_audited(spec, self.market, options), options
        if key not in self._estimates:
            submission = encode(spec), *self._programs
            drawn = pool_as_of(self._state, submission, options, self._submitter, self.allowlist, self.omits_frozen)
            self._estimates[key] = cast(tasks.PoolEstimate, drawn)  # every runtime that takes tasks has pools
        return self._estimates[key]

    def catch_chance(self, spec: TaskSpec, options: Options, stake: int | None = None, chosen: bool = False) -> int:
        """Return the least chance, in parts, that a verifier of this task notices a false segment that it has drawn.

        :param stake: what the pool has shrunk to by the time of the draw.
        :param chosen: for a private task, assume that the bad stake is a part of its allowlist's, not of all.
        """
        estimate = self.estimate(spec, options)
        if not estimate.bonds or not self.can_demand_states:
            return 0
        pool = estimate.pool
        if stake is None:
            stake = pool.stake
        if not self.compute_safe_stake(estimate, chosen) <= stake <= pool.stake:
            return 0
        # A verifier that cannot demand a withheld checkpoint catches no more than a careless one.
        bad_stake = self._compute_bad_stake(pool, chosen) + estimate.undeclared * PARTS
        # Every share of a full audit needs its verifier. A sampled audit is only helped by further ones.
        draws = spec.verifiers if options.full_audit else min(spec.verifiers, pool.verifiers)
        return compute_catch_chance(estimate.bonds, stake, bad_stake, draws, self._smallest_bond)

    @property
    def has_deep_program(self) -> bool:
        """Whether one of the bundle's programs is deep."""
        return any(program.is_deep for stored in self._programs if stored for program in check_steps(stored).programs)

    @property
    def can_demand_states(self) -> bool:
        """Whether a withheld checkpoint is small enough to be demanded. Only networks with holders refuse others."""
        return self.fits_only_without_frozen if self.omits_frozen else self._fits_whole

    @cached_property
    def fits_only_without_frozen(self) -> bool:
        """Whether a checkpoint is too large for a placement, and the tensors that training changes are not."""
        if self._fits_whole:
            return False
        training, init = self._programs
        program = check_steps(training).first
        frozen = locate_frozen(program, check_bytes(init) if init else None)
        has_frozen = any(index is not None for index in frozen)
        return has_frozen and blobs.fits_placement(blobs.parameters(self._state), list_changing_sizes(program, frozen))

    @cached_property
    def _fits_whole(self) -> bool:
        training, _ = self._programs
        program = check_steps(training).first
        sizes = [kind.bytes for _, _, kind in program.state] if self.allowlist is None else sealed_sizes(program)
        limits = blobs.parameters(self._state)
        return len(sizes) <= limits.maximum_items and sum(sizes) <= limits.maximum_bytes

    @cached_property
    def has_leases(self) -> bool:
        """Whether the chain notices workers that go offline."""
        return not system.has_one_author(self._state)

    @cached_property
    def _smallest_bond(self) -> int:
        verifiers = workers.roster(self._state, workers.VERIFIER)
        return min(workers.require_worker(self._state, account, workers.VERIFIER).bond for account in verifiers)

    def compute_safe_stake(self, estimate: tasks.PoolEstimate, chosen: bool = False) -> int:
        """Return the least stake of a pool that stays above its floor without the bad stake.

        In a smaller pool no chance holds. Colluding verifiers can step out whenever they dislike a beacon, so that the
        task waits and takes another one.
        """
        bad_units = -(-self._compute_bad_stake(estimate.pool, chosen) // PARTS)
        return estimate.floor + bad_units

    def _compute_bad_stake(self, pool: tasks.Pool, chosen: bool) -> int:
        """Return the stake that may be careless or collude, in units times parts.

        Absent stake counts too, or colluders could leave before an estimate and return after it.
        """
        stake = pool.all_stake
        if chosen:
            stake -= pool.excluded_for(tasks.Reason.ALLOWLIST).stake
        return stake * (PARTS - self.market.catch_chance)

    def can_require_slashable(
        self, spec: TaskSpec, options: Options, lock: Reservation, needed: workers.Limits
    ) -> bool:
        """Return whether a task that locks and needs this much should exclude the solvers that cannot be slashed.

        It should unless they are the only ones that could train it.
        """
        if options != NO_OPTIONS or self.omits_frozen:  # the chain excludes them anyway
            return True
        has_undeclared = False
        for account in workers.ROSTER.get(self._state, workers.SOLVER) or ():
            if self.allowlist is not None and account not in self.allowlist:
                continue
            if not consent.can_resume(self._state, account, workers.SOLVER):
                has_undeclared = True
            elif self._could_train(account, spec, lock, needed):
                return True
        return not has_undeclared

    def has_workers_for_frozen(
        self, spec: TaskSpec, options: Options, lock: Reservation, needed: workers.Limits
    ) -> bool:
        """Return whether a solver and enough other verifiers could take a task that `omits_frozen`, at the latest once
        their other jobs are done."""
        drawn = self.estimate(spec, options)
        verifiers = drawn.pool.verifiers + drawn.pool.excluded_for(tasks.Reason.BUSY).verifiers
        for account in workers.roster(self._state, workers.SOLVER):
            if account == self._submitter or not self._knows_frozen(account, workers.SOLVER):
                continue
            other_verifiers = verifiers - self._knows_frozen(account, workers.VERIFIER)  # it cannot audit itself
            if other_verifiers < spec.verifiers or not self._accepts_options(account, options):
                continue
            if self._could_train(account, spec, lock, needed):
                return True
        return False

    def _knows_frozen(self, account: bytes, role: str) -> bool:
        declaration = workers.KNOWLEDGE.get(self._state, (account, role))
        return declaration is not None and declaration.rules >= tasks.FROZEN_SINCE

    def _accepts_options(self, solver: bytes, options: Options) -> bool:
        """Return whether a solver's terms allow a task's challenge window and minimum speed."""
        terms = workers.TERMS.get(self._state, (solver, workers.SOLVER))
        longest_window, speed = (terms.longest_window, terms.speed) if terms else (0, 0)
        return options.challenge_blocks <= longest_window and options.minimum_speed <= speed

    def _could_train(self, account: bytes, spec: TaskSpec, lock: Reservation, needed: workers.Limits) -> bool:
        """Return whether a solver could take a task, at the latest once its other jobs are done."""
        key = account, workers.SOLVER
        solver = workers.require_worker(self._state, *key)
        limits = workers.LIMITS.get(self._state, key)
        terms = workers.TERMS.get(self._state, key)
        return (
            solver.capacity > 0
            and solver.price <= spec.price_limit
            and solver.bond >= max(lock.total, self.market.minimum_bond)
            and (limits is None or limits.covers(needed))
            and (terms is None or terms.maximum_stake >= lock.stake)
            and (self.allowlist is None or consent.takes_private(terms, consent.CONSENT_SINCE))
        )
