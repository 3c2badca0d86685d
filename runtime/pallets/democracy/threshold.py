"""Vote thresholds in integer arithmetic: conviction multipliers and adaptive quorum biasing.

Amounts are kept apart by conviction, so that they add up exactly and never exceed the total issuance. Only here
are they multiplied, in tenths of a vote. With A and N the votes for and against, T the tokens that voted and E all
tokens, `APPROVE` asks for A / sqrt(E) > N / sqrt(T), and `OBJECT` for A / sqrt(T) > N / sqrt(E) (Polkadot's adaptive
quorum biasing). Squared and multiplied out, that compares integers.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import isqrt
from typing import Annotated

from solvent.runtime.codec import U63, Bounds
from solvent.runtime.parameters import PARTS

APPROVE = "approve"
"""At a low turnout, passing takes a supermajority (Substrate's ``SuperMajorityApprove``)."""
MAJORITY = "majority"
"""Passing takes more ayes than nays (``SimpleMajority``)."""
OBJECT = "object"
"""At a low turnout, rejecting takes a supermajority (``SuperMajorityAgainst``)."""

TENTHS = (1, 10, 20, 30, 40, 50, 60)
"""Votes of a token by conviction, in tenths."""
PERIODS = (0, 1, 2, 4, 8, 16, 32)
"""Periods of enactment for which a token stays locked after a vote that it has won, by conviction."""
CONVICTIONS = len(TENTHS)

Stakes = Annotated[tuple[U63, ...], Bounds(min_length=CONVICTIONS, max_length=CONVICTIONS)]
"""Units by conviction."""
NOTHING = (0,) * CONVICTIONS


def stakes_of(amount: int, conviction: int) -> tuple[int, ...]:
    """Return the `Stakes` that have ``amount`` units at one conviction, and none at the others."""
    return tuple(amount if level == conviction else 0 for level in range(CONVICTIONS))


def add(first: Sequence[int], second: Sequence[int], sign: int = 1) -> tuple[int, ...]:
    """Return the sum of two `Stakes`, or with ``sign`` -1 their difference."""
    return tuple(one + sign * other for one, other in zip(first, second, strict=True))


def count(stakes: Sequence[int]) -> int:
    """Return the conviction-weighted votes, in tenths."""
    return sum(amount * tenths for amount, tenths in zip(stakes, TENTHS, strict=True))


def is_carried(threshold: str, ayes: Sequence[int], nays: Sequence[int], electorate: int) -> bool:
    """Return whether a vote has the majority that it needs. ``electorate`` is all tokens, in units."""
    aye_votes = count(ayes)
    nay_votes = count(nays)
    turnout = sum(ayes) + sum(nays)
    if threshold == MAJORITY:
        return aye_votes > nay_votes
    if threshold == APPROVE:
        return aye_votes * aye_votes * turnout > nay_votes * nay_votes * electorate
    return nay_votes == 0 or aye_votes * aye_votes * electorate > nay_votes * nay_votes * turnout


def needed_share(threshold: str, turnout: int, electorate: int) -> int:
    """Return the share of ayes needed at a turnout, in parts per 10^9. For display only: `is_carried` decides."""
    if threshold == MAJORITY or not turnout:
        return {MAJORITY: PARTS // 2, APPROVE: PARTS, OBJECT: 0}[threshold]
    sqrt_turnout = isqrt(turnout * PARTS * PARTS)
    sqrt_electorate = isqrt(electorate * PARTS * PARTS)
    return PARTS * (sqrt_electorate if threshold == APPROVE else sqrt_turnout) // (sqrt_electorate + sqrt_turnout)
