"""Sizing: audits that ordinary bonds can take, and the cheapest ones that deter tampering of a given value.

A verifier locks ten times its fee, so a large audit is split among several verifiers.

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
from solvent.ml.submitter.pricing.market import find_knowing
from solvent.ml.submitter.pricing.verifier_pools import Pools
from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks import Estimate, Options, TaskSpec
from solvent.runtime.pallets.tasks.pricing import (
    MAXIMUM_AMOUNT,
    MAXIMUM_VALUE,
    count_audited,
    coverage_of,
    largest_stake,
)
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.reserves import compute_reserves
from solvent.runtime.pallets.tasks.stakes import covering_stake, deterred_gain, deterring_stake
from solvent.runtime.pallets.tasks.window import price_window

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

MOST_SAMPLED, SEGMENTS_PER_SAMPLE = 3, 16
"""The default sample of a full audit: one in so many of a verifier's segments, and at most so many."""
LOCK_REASONS = (tasks.Reason.BOND, tasks.Reason.STAKE_LIMIT, tasks.Reason.BUSY)
"""Why a verifier may be outside a pool that a smaller audit would bring it into."""
NEARLY_BEST = 0.9
"""The part of the best catch chance that is enough. Each further verifier replays the initialization, and adds to the
jackpot fee."""


class Choice(NamedTuple):
    """One way to audit a task: its ``estimate`` without a value and a longer challenge window, the ``stake`` that
    deters the value, and the ``escrow`` with both. ``market`` has the catch chance of its pool."""

    spec: TaskSpec
    options: Options
    estimate: Estimate
    stake: int
    escrow: int
    market: MarketParameters

    @property
    def allowed(self) -> int:
        """The largest stake that the chain accepts at this price."""
        return largest_stake(self.estimate.escrow, self.estimate.solver_lock)


def divide_audit(segments: int, verifiers: int) -> tuple[int, int]:
    """Return the default ``audits`` of a full audit, and how many of its ``verifiers`` have a share."""
    verifiers = min(verifiers, segments)
    return min(max(segments // verifiers // SEGMENTS_PER_SAMPLE, 1), MOST_SAMPLED), verifiers


def split_audit(pools: Pools, spec: TaskSpec, options: Options) -> TaskSpec:
    """Return a task with its audit divided among more verifiers, if its stake keeps too many of them out."""
    whole = pools.estimate(spec, options)
    if whole is None or not pools.may_split:
        return spec
    if not any(exclusion.reason in LOCK_REASONS for exclusion in whole.pool.exclusions):
        return spec
    splits = {spec: whole.pool.stake}
    for split in _list_splits(spec, options, pools.market):
        pool = (pools.estimate(split, options) or whole).pool
        if pool.stake > whole.pool.stake and pool.verifiers >= split.verifiers:
            splits[split] = pool.stake
    chances = {split: pools.catch_chance(split, options, chosen=True) for split in splits}
    if not any(chances.values()):  # nothing can be promised, but a wider pool is still harder to capture
        return max(splits, key=splits.__getitem__)
    enough = NEARLY_BEST * max(chances.values())
    good = [split for split in splits if chances[split] >= enough]
    return min(good, key=lambda split: split.verifiers * (count_audited(split, pools.market, options) + 1))


def _list_splits(spec: TaskSpec, options: Options, market: MarketParameters) -> Iterator[TaskSpec]:
    """Yield a task with each larger number of verifiers, who together replay at least as many segments."""
    segments = tasks.segment_count(spec) - 1
    replayed = segments if options.full_audit else spec.audits * spec.verifiers
    for verifiers in range(spec.verifiers + 1, min(replayed, market.maximum_verifiers) + 1):
        if options.full_audit:  # the jackpot fee follows the samples, so they are divided too
            audits = max(min(spec.audits * spec.verifiers, segments) // verifiers, 1)
        else:
            audits = -(-replayed // verifiers)
        yield replace(spec, audits=audits, verifiers=verifiers)


def list_alternatives(
    client: Client, spec: TaskSpec, options: Options, may_add: bool, may_be_full: bool
) -> Iterator[tuple[TaskSpec, Options]]:
    """Yield a task as it is, with more audits if it ``may_add`` some, and with a full audit if it ``may_be_full``."""
    yield spec, options
    segments, most = tasks.segment_count(spec) - 1, client.read(system.PARAMETERS).market.maximum_audits
    if may_add and not options.full_audit:
        yield from ((replace(spec, audits=count), options) for count in range(spec.audits + 1, min(segments, most) + 1))
        if may_be_full:
            audits, verifiers = divide_audit(segments, spec.verifiers)
            yield replace(spec, audits=audits, verifiers=verifiers), replace(options, full_audit=True)


def choose_cheapest(
    client: Client, bundle: Bundle, alternatives: list[tuple[TaskSpec, Options]], pools: Pools
) -> tuple[TaskSpec, Options]:
    """Return the cheapest alternative whose stake half of the solvers could lock, or else any of them. Only workers
    on a private task's allowlist count. Raises `InvalidRequest` with what would work.

    A task of one step, such as the last merge of shards, costs next to nothing, so its price limit is raised instead.
    """
    value = alternatives[0][1].deterred
    choices = sorted(_list_choices(client, bundle, alternatives, pools), key=lambda one: one.escrow)
    spec, network = choices[0].spec, client.read(system.PARAMETERS)
    reserves = compute_reserves(spec, choices[0].estimate, check_bytes(bundle.record.train), network)
    solvers = _list_rooms(client, workers.SOLVER, spec.price_limit, reserves.solver, pools.allowlist)
    rooms = (solvers or [0]) if client.read(workers.ROSTER, workers.SOLVER) else [MAXIMUM_AMOUNT]
    for room in (median_high(rooms), max(rooms)):
        if found := next((one for one in choices if one.stake <= min(room, one.allowed)), None):
            return found.spec, found.options
    best = min(choices, key=lambda one: one.stake)
    if spec.steps == 1 and best.stake <= max(rooms):
        return replace(best.spec, price_limit=_enough_limit(best)), best.options
    raise InvalidRequest(_explain_refusal(value, choices, best, max(rooms)))


def _list_choices(
    client: Client, bundle: Bundle, alternatives: list[tuple[TaskSpec, Options]], pools: Pools
) -> list[Choice]:
    """Price the alternatives whose pool can deter anything. Raises `InvalidRequest` if every pool is too narrow."""
    staffed = []
    for spec, options in alternatives:
        drawn = pools.estimate(spec, options)
        if drawn is not None and drawn.pool.verifiers >= spec.verifiers:
            staffed.append((spec, options, drawn.pool.share))
    if not staffed:  # the estimate says that the task would wait, and promises only what holds without those verifiers
        return [_price(client, bundle, spec, options, pools.market.catch_chance) for spec, options in alternatives]
    choices = []
    for spec, options, _ in staffed:
        # The budget of an earlier release's run covers the audits that deter its value if all can be drawn.
        catch_chance = pools.catch_chance(spec, options, chosen=True) if pools.may_split else pools.market.catch_chance
        if catch_chance:
            choices.append(_price(client, bundle, spec, options, catch_chance))
    if not choices:
        widest = show_percent(max(share for _, _, share in staffed))
        raise InvalidRequest(
            f"no stake can deter `value` {show_amount(alternatives[0][1].deterred, 'up')}: verifiers with {widest} of "
            "all verifier stake could be drawn, and none of them can be relied on. Without `value`, the estimate "
            "says why"
        )
    return choices


def _price(client: Client, bundle: Bundle, spec: TaskSpec, options: Options, catch_chance: int) -> Choice:
    network, record = client.read(system.PARAMETERS), bundle.record
    programs = check_bytes(record.train), check_bytes(record.init) if record.init else None
    carried, market = tasks.carried_bytes(network.block), network.market
    estimate = tasks.estimate(
        spec, *programs, market, carried=carried, options=replace(options, deterred=0, challenge_blocks=0)
    )
    fee = estimate.solver_fee
    coverage = coverage_of(spec, options)
    of_pool = replace(market, catch_chance=catch_chance)
    stake = deterring_stake(options.deterred, fee, *coverage, of_pool)
    if catch_chance < market.catch_chance:
        # The chain sizes the stake as if all verifiers could be drawn. So it is told a value that needs as much.
        stated = max(deterred_gain(stake, fee, *coverage, market) + 1, options.deterred)
        options = replace(options, deterred=min(stated, MAXIMUM_AMOUNT))
        stake = deterring_stake(stated, fee, *coverage, market)
    stake = max(stake, estimate.solver_lock)
    window = price_window(options, market, stake, [estimate.verifier_lock] * spec.verifiers)
    return Choice(spec, options, estimate, stake, estimate.escrow + window, of_pool)


def _list_rooms(client: Client, role: str, limit: int, reserve: int, among: Collection[bytes] | None) -> list[int]:
    """Return the most that each worker could stake, of those that take tasks with options at this price ``limit``."""
    knowing, terms = find_knowing(client, role, tasks.OPTIONS_SINCE), dict(client.items(workers.TERMS))
    return [
        max(min(one.bond - reserve, terms[key].maximum_stake if key in terms else one.bond), 0)
        for key, one in client.items(workers.WORKERS)
        if one.role == role and one.account in knowing and one.capacity and one.price <= limit
        if among is None or one.account in among
    ]


def _enough_limit(choice: Choice) -> int:
    """Return a price limit at which the chain accepts a choice's stake."""
    fees = choice.estimate.escrow - choice.estimate.listing_fee
    return choice.stake * choice.spec.price_limit // covering_stake(MAXIMUM_VALUE * fees) + 1


def _explain_refusal(value: int, choices: list[Choice], best: Choice, room: int) -> str:
    deterred = (
        deterred_gain(min(room, one.allowed), one.estimate.solver_fee, *coverage_of(one.spec, one.options), one.market)
        for one in choices
        if one.estimate.solver_lock <= room
    )
    needs = f"`value` {show_amount(value, 'up')} needs a stake of {show_amount(best.stake, 'up')}"
    lower = f"Lower `value` to {show_amount(most, 'down')}, or " if (most := max(deterred, default=0)) else "Instead, "
    if best.stake <= room:
        allowed = show_amount(best.allowed, "down")
        return f"{needs}, and the task's price allows {allowed}. {lower}set `price_limit={_enough_limit(best)}`"
    return (
        f"{needs}, and the solvers that could take this task stake at most {format_amount(room)}. {lower}wait "
        f"for a solver of runtime version {tasks.OPTIONS_SINCE} with that much bond, which asks at most "
        f"{best.spec.price_limit:,} nano-SOLV per gas"
    )
