"""The parameters that a referendum may change, and their bounds.

All others need a runtime upgrade: those behind clocks and epochs, the existential deposit, and what workers compute
locally. No value within these bounds halts the chain, mints tokens or takes an account's funds.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from solvent.runtime.codec import U63, Record, replace
from solvent.runtime.governance_parameters import initial_parameters
from solvent.runtime.pallets.governance.storage import NoChange, OutOfBounds, UnknownParameter
from solvent.runtime.parameters import PARTS, TOKEN

FEES = "fees"
MARKET = "market"
GOVERNANCE = "governance"
AT_ONCE = "for every extrinsic from the block on in which it takes effect"
LATER_TASKS = "for tasks that are submitted afterwards"
LATER_VOTES = "for what begins afterwards"
FACTOR = 4
"""A referendum may lengthen or shorten a governance period by this factor, relative to its initial value."""


class Change(Record):
    """A new value for a parameter."""

    name: str
    """The parameter's name within its group."""
    value: U63
    """Its new value."""


class Bound(NamedTuple):
    """A parameter that a referendum may change. The RPC returns its texts, so released ones must not change."""

    group: str
    """``fees``, ``market`` or ``governance``."""
    name: str
    """The parameter's name within its group."""
    lowest: int
    """The lowest value allowed."""
    highest: int
    """The highest value allowed."""
    unit: str
    """``units`` of balance, ``parts`` per 10^9, ``blocks``, or a plain ``number``."""
    applies: str
    """When a change takes effect, as text."""
    words: str
    """What the parameter is, as text."""


_BOUNDS = (
    Bound(FEES, "base", 1_000, TOKEN // 10, "units", AT_ONCE, "what every extrinsic costs"),
    Bound(FEES, "per_byte", 10, 20_000, "units", AT_ONCE, "what each byte of an extrinsic costs"),
    Bound(FEES, "weight_price", PARTS // 100, 20 * PARTS, "parts", AT_ONCE, "units for a nanosecond of computing"),
    Bound(FEES, "target_fullness", PARTS // 10, PARTS * 3 // 4, "parts", AT_ONCE, "fuller blocks raise the price"),
    Bound(FEES, "adjustment", 1_000, 10_000_000, "parts", AT_ONCE, "how fast the price follows the demand"),
    Bound(FEES, "minimum_multiplier", PARTS // 100, 10 * PARTS, "parts", AT_ONCE, "the least that demand makes of it"),
    Bound(FEES, "maximum_multiplier", 100 * PARTS, 10**6 * PARTS, "parts", AT_ONCE, "the most that demand makes of it"),
    Bound(FEES, "treasury_share", 0, PARTS * 4 // 5, "parts", AT_ONCE, "the treasury's share of all fees"),
    Bound(MARKET, "listing_fee", TOKEN // 100, 100 * TOKEN, "units", LATER_TASKS, "what a withdrawn task costs"),
    Bound(MARKET, "treasury_share", 0, PARTS // 5, "parts", LATER_TASKS, "what submitters add for the treasury"),
    Bound(MARKET, "solver_lock", 2 * PARTS, 10 * PARTS, "parts", LATER_TASKS, "a solver's stake, of all fees"),
    Bound(MARKET, "verifier_lock", 10 * PARTS, 50 * PARTS, "parts", LATER_TASKS, "a verifier's stake, of its fee"),
    Bound(GOVERNANCE, "proposal_deposit", TOKEN, 10**5 * TOKEN, "units", LATER_VOTES, "the deposit of a proposal"),
    Bound(GOVERNANCE, "candidacy_lock", TOKEN, 10**5 * TOKEN, "units", LATER_VOTES, "what a candidate locks"),
    Bound(GOVERNANCE, "seats", 1, 31, "number", LATER_VOTES, "members of the council, from its next election on"),
    Bound(GOVERNANCE, "payment_bond", PARTS // 100, PARTS // 5, "parts", LATER_VOTES, "what asking the treasury binds"),
)
_PERIODS = {
    "launch_blocks": "between two public proposals that are put to the vote",
    "voting_blocks": "how long a vote lasts",
    "urgent_blocks": "how long an urgent vote lasts",
    "enactment_blocks": "from a vote until its result takes effect",
    "term_blocks": "a council's term",
    "motion_blocks": "what the council has to decide on a motion",
    "spend_blocks": "between two days of payment",
}


def bounds_for(preset: str) -> tuple[Bound, ...]:
    """Return the bounds of all parameters that a referendum may change on a network of this preset."""
    first = {name: getattr(initial_parameters(preset), name) for name in _PERIODS}
    times = (
        Bound(GOVERNANCE, name, first[name] // FACTOR, first[name] * FACTOR, "blocks", LATER_VOTES, words)
        for name, words in _PERIODS.items()
    )
    return (*_BOUNDS, *times)


PAIRS = ((FEES, "minimum_multiplier", "maximum_multiplier"), (GOVERNANCE, "urgent_blocks", "voting_blocks"))
"""(group, lower, upper): two parameters of which the first must not exceed the second."""


def apply_changes(preset: str, group: str, before: Record, changes: Sequence[Change]) -> Record:
    """Return a group's parameters with the changes. Raises `UnknownParameter`, `OutOfBounds` or `NoChange`."""
    bounds = {bound.name: bound for bound in bounds_for(preset) if bound.group == group}
    for change in changes:
        bound = bounds.get(change.name)
        if bound is None:
            raise UnknownParameter(
                f"unknown parameter {group}.{change.name:.60}; a referendum may change {', '.join(bounds)}"
            )
        if not bound.lowest <= change.value <= bound.highest:
            allowed = f"from {bound.lowest} to {bound.highest} {bound.unit}"
            raise OutOfBounds(f"{group}.{change.name} = {change.value} is out of bounds; choose a value {allowed}")
    after = replace(before, **{change.name: change.value for change in changes})
    if len({change.name for change in changes}) < len(changes):
        raise NoChange(f"a parameter of {group} is named twice")
    if after == before:
        raise NoChange(f"the {group} parameters already have these values")
    for where, lower, upper in PAIRS:
        if where == group and getattr(after, lower) > getattr(after, upper):
            raise OutOfBounds(f"{group}.{lower} would be above {group}.{upper}; change both together")
    return after
