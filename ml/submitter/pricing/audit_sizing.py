"""Sizing a task's audits: so that ordinary bonds can take them, and so that they deter tampering of a given value.

A verifier locks ten times its fee, so a large sampled audit is split among several verifiers. A full audit is split
only on request, because each later share needs a checkpoint of the solver's.

Stake costs the submitter nothing, but a solver must be able and willing to lock it, and the chain limits it by the
task's price. More audits need less of it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from statistics import median_high
from typing import TYPE_CHECKING, NamedTuple

from solvent.amounts import format_amount, show_amount
from solvent.certificates.pools import show_percent
from solvent.client import Client
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.matching.market import check_programs, find_active, find_supporting
from solvent.ml.submitter.matching.verifier_pools import Pools
from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks import Estimate, Options, TaskSpec
from solvent.runtime.pallets.tasks.assurance import compute_deterred_value, compute_deterring_stake
from solvent.runtime.pallets.tasks.pricing import (
    MAXIMUM_AMOUNT,
    MAXIMUM_VALUE,
    count_audited,
    coverage_of,
    largest_stake,
)
from solvent.runtime.pallets.tasks.reserves import compute_reserves
from solvent.runtime.pallets.tasks.stakes import covering_stake, deterred_gain, deterring_stake
from solvent.runtime.pallets.tasks.window import price_window

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


SEGMENTS_PER_SAMPLE = 16
"""In a full audit, a verifier is by default checked on one in this many of its segments."""
MAXIMUM_SAMPLES = 3
"""The most segments on which a verifier of a full audit is checked by default."""
LOCK_REASONS = (tasks.Reason.BOND, tasks.Reason.STAKE_LIMIT, tasks.Reason.BUSY)
"""Why a verifier may be outside a pool that a smaller audit would bring it into."""
NEARLY_BEST = 0.9
"""The share of the best catch chance that is enough. Each further verifier replays the initialization, and adds to the
jackpot fee."""


class Choice(NamedTuple):
    """One way to audit a task, priced."""

    spec: TaskSpec
    options: Options
    estimate: Estimate
    """The price without a value to deter, and without a longer challenge window."""
    stake: int
    """The solver's stake that deters the value."""
    escrow: int
    """The price with that stake and the challenge window."""
    market: MarketParameters
    """The network's parameters, with the catch chance of this task's pool."""

    @property
    def allowed(self) -> int:
        """The largest stake that the chain accepts at this price."""
        return largest_stake(self.estimate.escrow, self.estimate.solver_lock)


def divide_audit(segments: int, verifiers: int) -> tuple[int, int]:
    """Return the default ``audits`` of a full audit, and how many of its ``verifiers`` have a share."""
    verifiers = min(verifiers, segments)
    samples = segments // verifiers // SEGMENTS_PER_SAMPLE
    return min(max(samples, 1), MAXIMUM_SAMPLES), verifiers


def split_audit(pools: Pools, spec: TaskSpec, options: Options) -> TaskSpec:
    """Return a task with its sampled audit divided among more verifiers, if its stake keeps too many of them out."""
    if options.full_audit:
        return spec
    unsplit = pools.estimate(spec, options)
    if not any(exclusion.reason in LOCK_REASONS for exclusion in unsplit.pool.exclusions):
        return spec

    pool_stakes = {spec: unsplit.pool.stake}
    for split in _list_splits(spec, pools.market):
        pool = pools.estimate(split, options).pool
        if pool.stake > unsplit.pool.stake and pool.verifiers >= split.verifiers:
            pool_stakes[split] = pool.stake

    chances = {split: pools.catch_chance(split, options, chosen=True) for split in pool_stakes}
    if not any(chances.values()):  # nothing can be promised, but a wider pool is still harder to capture
        return max(pool_stakes, key=lambda split: pool_stakes[split])

    def count_replayed(split: TaskSpec) -> int:
        """Return the segments that all verifiers replay together. Each also replays the initialization."""
        return split.verifiers * (count_audited(split, pools.market, options) + 1)

    sufficient_chance = NEARLY_BEST * max(chances.values())
    good_splits = [split for split, chance in chances.items() if chance >= sufficient_chance]
    return min(good_splits, key=count_replayed)


def _list_splits(spec: TaskSpec, market: MarketParameters) -> Iterator[TaskSpec]:
    """Yield a task with each larger number of verifiers, who together replay at least as many segments."""
    replayed = spec.audits * spec.verifiers
    for verifiers in range(spec.verifiers + 1, min(replayed, market.maximum_verifiers) + 1):
        yield replace(spec, audits=-(-replayed // verifiers), verifiers=verifiers)


def _count_training_segments(spec: TaskSpec) -> int:
    return tasks.segment_count(spec) - 1  # the first is the initialization


def list_alternatives(client: Client, spec: TaskSpec, options: Options, may_add: bool) -> Iterator[TaskSpec]:
    """Yield a task as it is, and with more sampled audits if it ``may_add`` some."""
    yield spec
    segments = _count_training_segments(spec)
    maximum_audits = min(segments, client.read(system.PARAMETERS).market.maximum_audits)
    if not may_add or options.full_audit:
        return
    for audits in range(spec.audits + 1, maximum_audits + 1):
        yield replace(spec, audits=audits)


def choose_cheapest_audit(
    client: Client, bundle: Bundle, alternatives: list[TaskSpec], options: Options, pools: Pools
) -> tuple[TaskSpec, Options]:
    """Return the cheapest alternative whose stake half of the solvers could lock, or else at least one solver.

    For a private task, only workers on its allowlist count.

    :raises InvalidRequest: No alternative deters the value. The message says what would work.
    """
    choices = sorted(_list_choices(client, bundle, alternatives, options, pools), key=lambda choice: choice.escrow)
    cheapest = choices[0]
    stake_limits = _list_stake_limits(client, bundle, cheapest, pools.allowlist)
    highest_limit = max(stake_limits)
    for stake_limit in (median_high(stake_limits), highest_limit):
        for choice in choices:
            if choice.stake <= min(stake_limit, choice.allowed):
                return choice.spec, choice.options

    least_staked = min(choices, key=lambda choice: choice.stake)
    if cheapest.spec.steps == 1 and least_staked.stake <= highest_limit:
        # One step, such as the last merge of shards, costs next to nothing, so its price limit is raised instead.
        return replace(least_staked.spec, price_limit=_compute_sufficient_limit(least_staked)), least_staked.options
    raise InvalidRequest(_explain_refusal(options.deterred, choices, least_staked, highest_limit))


def _list_choices(
    client: Client, bundle: Bundle, alternatives: list[TaskSpec], options: Options, pools: Pools
) -> list[Choice]:
    """Price the alternatives whose pool can deter anything. Raises `InvalidRequest` if every pool is too narrow."""
    feasible = []
    pool_shares = []
    for spec in alternatives:
        drawn = pools.estimate(spec, options)
        if drawn.pool.verifiers >= spec.verifiers:
            feasible.append(spec)
            pool_shares.append(drawn.pool.share)
    if not feasible:  # the estimate says that the task would wait, and promises only what holds without those verifiers
        return [_price(client, bundle, spec, options, pools.market.catch_chance) for spec in alternatives]

    choices = []
    for spec in feasible:
        catch_chance = pools.catch_chance(spec, options, chosen=True)
        if catch_chance:
            choices.append(_price(client, bundle, spec, options, catch_chance))
    if not choices:
        value = show_amount(options.deterred, "up")
        raise InvalidRequest(
            f"no stake can deter `value` {value}: verifiers with {show_percent(max(pool_shares))} "
            "of all verifier stake could be drawn, and none of them can be relied on. Without `value`, the estimate "
            "says why"
        )
    return choices


def _price(client: Client, bundle: Bundle, spec: TaskSpec, options: Options, catch_chance: int) -> Choice:
    """Price one alternative, with the stake that deters its value in a pool with this ``catch_chance``."""
    network = client.read(system.PARAMETERS)
    market = network.market
    train, init = check_programs(bundle)
    base_options = replace(options, deterred=0, challenge_blocks=0)
    estimate = tasks.estimate(
        spec, train, init, market, carried=tasks.carried_bytes(network.block), options=base_options
    )
    fee = estimate.solver_fee
    coverage, skew = coverage_of(spec, options), tasks.skew_of(spec, estimate)
    pool_market = replace(market, catch_chance=catch_chance)
    stake = compute_deterring_stake(options.deterred, fee, coverage, pool_market, skew)
    if stake > max(deterring_stake(options.deterred, fee, *coverage, market, skew), estimate.solver_lock):
        # The chain sizes the stake as if all verifiers could be drawn, and none colluded. So it is told a value that
        # needs as much.
        stated_value = max(deterred_gain(stake, fee, *coverage, market, skew) + 1, options.deterred)
        options = replace(options, deterred=min(stated_value, MAXIMUM_AMOUNT))
        stake = deterring_stake(stated_value, fee, *coverage, market, skew)
    stake = max(stake, estimate.solver_lock)
    window_fee = price_window(options, market, stake, [estimate.verifier_lock] * spec.verifiers)
    return Choice(spec, options, estimate, stake, estimate.escrow + window_fee, pool_market)


def _list_stake_limits(
    client: Client, bundle: Bundle, choice: Choice, allowlist: Collection[bytes] | None
) -> list[int]:
    """Return the most that each solver could stake, of those that would take this task. The list is never empty."""
    if not find_active(client, workers.SOLVER):
        return [MAXIMUM_AMOUNT]  # the task waits for solvers, whose bonds are unknown
    program = bundle.programs.first
    reserve = compute_reserves(choice.spec, choice.estimate, program, client.read(system.PARAMETERS)).solver
    supporting = find_supporting(client, workers.SOLVER, tasks.OPTIONS_SINCE)
    terms = dict(client.items(workers.TERMS))
    stake_limits = []
    for key, worker in client.items(workers.WORKERS):
        if worker.role != workers.SOLVER or worker.account not in supporting:
            continue
        if worker.price > choice.spec.price_limit:
            continue
        if allowlist is not None and worker.account not in allowlist:
            continue
        own_limit = terms[key].maximum_stake if key in terms else worker.bond
        stake_limits.append(max(min(worker.bond - reserve, own_limit), 0))
    return stake_limits or [0]


def _compute_sufficient_limit(choice: Choice) -> int:
    """Return a price limit at which the chain accepts a choice's stake."""
    fees = choice.estimate.escrow - choice.estimate.listing_fee
    return choice.stake * choice.spec.price_limit // covering_stake(MAXIMUM_VALUE * fees) + 1


def _explain_refusal(value: int, choices: list[Choice], least_staked: Choice, stake_limit: int) -> str:
    """Explain why no choice deters ``value`` if solvers stake up to ``stake_limit``, and what would work."""
    deterrable = 0
    for choice in choices:
        if choice.estimate.solver_lock <= stake_limit:
            stake = min(stake_limit, choice.allowed)
            coverage = coverage_of(choice.spec, choice.options)
            skew = tasks.skew_of(choice.spec, choice.estimate)
            deterred = compute_deterred_value(stake, choice.estimate.solver_fee, coverage, choice.market, skew)
            deterrable = max(deterrable, deterred)

    needs = f"`value` {show_amount(value, 'up')} needs a stake of {show_amount(least_staked.stake, 'up')}"
    remedy = f"Lower `value` to {show_amount(deterrable, 'down')}, or " if deterrable else "Instead, "
    if least_staked.stake <= stake_limit:
        allowed = show_amount(least_staked.allowed, "down")
        price_limit = _compute_sufficient_limit(least_staked)
        return f"{needs}, and the task's price allows {allowed}. {remedy}set `price_limit={price_limit}`"
    return (
        f"{needs}, and the solvers that could take this task stake at most {format_amount(stake_limit)}. {remedy}wait "
        f"for a solver of runtime version {tasks.OPTIONS_SINCE} with that much bond, which asks at most "
        f"{least_staked.spec.price_limit:,} nano-SOLV per gas"
    )
