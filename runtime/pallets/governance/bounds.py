"""The parameters that a referendum may change, and their bounds.

All others need a runtime upgrade: those behind clocks and epochs, the existential deposit, and what workers compute
locally. No value within these bounds halts the chain, mints tokens or takes an account's funds.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from solvent.runtime.codec import U63, Record, replace
from solvent.runtime.governance_parameters import first_figures
from solvent.runtime.pallets.governance.storage import NoChange, OutOfBounds, UnknownParameter
from solvent.runtime.parameters import PARTS, TOKEN

FEES, MARKET, GOVERNANCE = "fees", "market", "governance"
AT_ONCE = "for every extrinsic from the block on in which it takes effect"
LATER_TASKS = "for tasks that are submitted afterwards"
LATER_VOTES = "for what begins afterwards"
FACTOR = 4
"""A referendum may lengthen or shorten a governance period by this factor, relative to its initial value."""


class Change(Record):
    """A new value for a parameter."""

    name: str
    value: U63


class Bound(NamedTuple):
    """One parameter that a vote may change: its group and name, the lowest and highest value, in which unit (``units``
    of balance, ``parts`` per 10^9, ``blocks``, or a plain ``number``), when a change applies, and what it is."""

    group: str
    name: str
    lowest: int
    highest: int
    unit: str
    applies: str
    words: str


_BOUNDS = (
    Bound(FEES, "base", 1_000, TOKEN // 10, "units", AT_ONCE, "base fee of an extrinsic"),
    Bound(FEES, "per_byte", 10, 20_000, "units", AT_ONCE, "fee per byte of an extrinsic"),
    Bound(FEES, "weight_price", PARTS // 100, 20 * PARTS, "parts", AT_ONCE, "fee per nanosecond of weight"),
    Bound(FEES, "target_fullness", PARTS // 10, PARTS * 3 // 4, "parts", AT_ONCE, "fuller blocks raise the fees"),
    Bound(FEES, "adjustment", 1_000, 10_000_000, "parts", AT_ONCE, "how fast the fee multiplier follows demand"),
    Bound(FEES, "minimum_multiplier", PARTS // 100, 10 * PARTS, "parts", AT_ONCE, "minimum fee multiplier"),
    Bound(FEES, "maximum_multiplier", 100 * PARTS, 10**6 * PARTS, "parts", AT_ONCE, "maximum fee multiplier"),
    Bound(FEES, "treasury_share", 0, PARTS * 4 // 5, "parts", AT_ONCE, "the treasury's share of all fees"),
    Bound(MARKET, "listing_fee", TOKEN // 100, 100 * TOKEN, "units", LATER_TASKS, "fee for a withdrawn task"),
    Bound(MARKET, "treasury_share", 0, PARTS // 5, "parts", LATER_TASKS, "the treasury's surcharge on task fees"),
    Bound(MARKET, "solver_lock", 2 * PARTS, 10 * PARTS, "parts", LATER_TASKS, "solver stake, relative to all fees"),
    Bound(MARKET, "verifier_lock", 10 * PARTS, 50 * PARTS, "parts", LATER_TASKS, "verifier stake, relative to its fee"),
    Bound(GOVERNANCE, "proposal_deposit", TOKEN, 10**5 * TOKEN, "units", LATER_VOTES, "minimum deposit of a proposal"),
    Bound(GOVERNANCE, "candidacy_lock", TOKEN, 10**5 * TOKEN, "units", LATER_VOTES, "deposit of a council candidate"),
    Bound(GOVERNANCE, "seats", 1, 31, "number", LATER_VOTES, "council seats, from the next election"),
    Bound(GOVERNANCE, "payment_bond", PARTS // 100, PARTS // 5, "parts", LATER_VOTES, "bond of a treasury request"),
)  # fmt: skip
_TIMES = {
    "launch_blocks": "time between public referenda",
    "voting_blocks": "voting period",
    "urgent_blocks": "voting period of an urgent referendum",
    "enactment_blocks": "enactment delay after a referendum",
    "term_blocks": "council term",
    "motion_blocks": "voting period of a council motion",
    "spend_blocks": "the treasury's spend period",
}


def bounds_for(preset: str) -> tuple[Bound, ...]:
    """Return the bounds of all parameters that a referendum may change on a network of this preset."""
    first = {name: getattr(first_figures(preset), name) for name in _TIMES}
    times = (
        Bound(GOVERNANCE, name, first[name] // FACTOR, first[name] * FACTOR, "blocks", LATER_VOTES, words)
        for name, words in _TIMES.items()
    )
    return (*_BOUNDS, *times)


PAIRS = ((FEES, "minimum_multiplier", "maximum_multiplier"), (GOVERNANCE, "urgent_blocks", "voting_blocks"))
"""Parameters that only make sense together: the first of a group is not above the second."""


def apply_changes(preset: str, group: str, before: Record, changes: Sequence[Change]) -> Record:
    """Return the group's record with other values. Raises `UnknownParameter`, `OutOfBounds` or `NoChange`."""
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
