"""Sizing: the cheapest audits with which a solver's stake can deter tampering of a given value.

Stake costs the submitter nothing, but a solver must be able and willing to lock it, and the chain limits it by the
task's price. More audits need less of it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from statistics import median_high
from typing import TYPE_CHECKING, NamedTuple

from solvent.amounts import format_amount, show_amount
from solvent.client import Client
from solvent.ml.submitter.errors import WrongRequest
from solvent.ml.submitter.market import find_knowing
from solvent.runtime.codec import replace
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks import Estimate, Options, TaskSpec
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT, MAXIMUM_VALUE, coverage_of, largest_stake
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.reserves import compute_reserves
from solvent.runtime.pallets.tasks.stakes import covering_stake, deterred_gain, deterring_stake
from solvent.runtime.pallets.tasks.window import price_window

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

MOST_SAMPLED, SEGMENTS_PER_SAMPLE = 3, 16
"""The default sample of a full audit: one in so many of a verifier's segments, and at most so many."""


class Choice(NamedTuple):
    """One way to audit a task: its ``estimate`` without a value and a longer challenge window, the ``stake`` that
    deters the value, and the ``escrow`` with both."""

    spec: TaskSpec
    options: Options
    estimate: Estimate
    stake: int
    escrow: int

    @property
    def allowed(self) -> int:
        """The largest stake that the chain accepts at this price."""
        return largest_stake(self.estimate.escrow, self.estimate.solver_lock)


def divide_audit(segments: int, verifiers: int) -> tuple[int, int]:
    """Return the default ``audits`` of a full audit, and how many of its ``verifiers`` have a share."""
    verifiers = min(verifiers, segments)
    return min(max(segments // verifiers // SEGMENTS_PER_SAMPLE, 1), MOST_SAMPLED), verifiers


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
    client: Client, bundle: Bundle, alternatives: list[tuple[TaskSpec, Options]], among: Collection[bytes] | None
) -> tuple[TaskSpec, Options]:
    """Return the cheapest alternative whose stake half of the solvers could lock, or else any of them. Only workers
    ``among`` a private task's allowlist count. Raises `WrongRequest` with what would work.

    A task of one step, such as the last merge of shards, costs next to nothing, so its price limit is raised instead.
    """
    choices = sorted((_price(client, bundle, *one) for one in alternatives), key=lambda one: one.escrow)
    spec, network = choices[0].spec, client.read(system.PARAMETERS)
    reserves = compute_reserves(spec, choices[0].estimate, check_bytes(bundle.record.train), network)
    solvers = _list_rooms(client, workers.SOLVER, spec.price_limit, reserves.solver, among)
    verifiers = _list_rooms(client, workers.VERIFIER, spec.price_limit, reserves.verifier, among)
    staffed = [one for one in choices if sum(x >= one.estimate.verifier_lock for x in verifiers) >= one.spec.verifiers]
    choices = staffed or choices  # too few verifiers for any: the estimate says that the task would wait
    rooms = (solvers or [0]) if client.read(workers.ROSTER, workers.SOLVER) else [MAXIMUM_AMOUNT]
    for room in (median_high(rooms), max(rooms)):
        if found := next((one for one in choices if one.stake <= min(room, one.allowed)), None):
            return found.spec, found.options
    best = min(choices, key=lambda one: one.stake)
    if spec.steps == 1 and best.stake <= max(rooms):
        return replace(best.spec, price_limit=_enough_limit(best)), best.options
    raise WrongRequest(_explain_refusal(client, choices, best, max(rooms)))


def _price(client: Client, bundle: Bundle, spec: TaskSpec, options: Options) -> Choice:
    network, record = client.read(system.PARAMETERS), bundle.record
    programs = check_bytes(record.train), check_bytes(record.init) if record.init else None
    carried, market = tasks.carried_bytes(network.block), network.market
    estimate = tasks.estimate(
        spec, *programs, market, carried=carried, options=replace(options, deterred=0, challenge_blocks=0)
    )
    stake = deterring_stake(options.deterred, estimate.solver_fee, *coverage_of(spec, options), market)
    stake = max(stake, estimate.solver_lock)
    window = price_window(options, market, stake, [estimate.verifier_lock] * spec.verifiers)
    return Choice(spec, options, estimate, stake, estimate.escrow + window)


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


def _explain_refusal(client: Client, choices: list[Choice], best: Choice, room: int) -> str:
    market = client.read(system.PARAMETERS).market
    deterred = (
        deterred_gain(min(room, one.allowed), one.estimate.solver_fee, *coverage_of(one.spec, one.options), market)
        for one in choices
        if one.estimate.solver_lock <= room
    )
    needs = f"`value` {show_amount(best.options.deterred, 'up')} needs a stake of {show_amount(best.stake, 'up')}"
    lower = f"Lower `value` to {show_amount(most, 'down')}, or " if (most := max(deterred, default=0)) else "Instead, "
    if best.stake <= room:
        allowed = show_amount(best.allowed, "down")
        return f"{needs}, and the task's price allows {allowed}. {lower}set `price_limit={_enough_limit(best)}`"
    return (
        f"{needs}, and the solvers that could take this task stake at most {format_amount(room)}. {lower}wait "
        f"for a solver of runtime version {tasks.OPTIONS_SINCE} with that much bond, which asks at most "
        f"{best.spec.price_limit:,} nano-SOLV per gas"
    )
