"""What carries a vote: more than half, more the fewer vote, or anything but a clear no."""

from __future__ import annotations

import random
from fractions import Fraction

import pytest

from solvent.runtime.pallets.democracy.threshold import (
    APPROVE,
    MAJORITY,
    NOTHING,
    OBJECT,
    count,
    is_carried,
    needed_share,
    stakes_of,
)
from solvent.runtime.parameters import PARTS

ALL = 1_000_000


def carried(threshold: str, ayes: int, nays: int, conviction: int = 1) -> bool:
    return is_carried(threshold, stakes_of(ayes, conviction), stakes_of(nays, conviction), ALL)


def test_a_token_without_conviction_counts_a_tenth_and_with_the_highest_six_times() -> None:
    assert [count(stakes_of(10, conviction)) for conviction in range(7)] == [10, 100, 200, 300, 400, 500, 600]


@pytest.mark.parametrize(
    ("threshold", "ayes", "nays", "is_enough"),
    [
        (MAJORITY, 1, 0, True),
        (MAJORITY, 5, 5, False),
        (APPROVE, 1, 0, True),
        (APPROVE, 9_000, 1_000, False),  # a hundredth of all tokens votes: it takes more than ten to one
        (APPROVE, 9_100, 900, True),
        (APPROVE, 500_001, 499_999, True),
        (OBJECT, 0, 0, True),
        (OBJECT, 0, 1, False),
        (OBJECT, 1_000, 9_000, True),
        (OBJECT, 900, 9_100, False),
        (OBJECT, 499_999, 500_001, False),
        (APPROVE, 0, 0, False),
        (MAJORITY, 0, 0, False),
    ],
)
def test_each_threshold_requires_its_number_of_ayes(threshold: str, ayes: int, nays: int, is_enough: bool) -> None:
    assert carried(threshold, ayes, nays) == is_enough


def test_the_threshold_is_exact_at_the_maximum_issuance() -> None:
    most = 2**63 - 1
    half = most // 2
    assert is_carried(APPROVE, stakes_of(half + 1, 6), stakes_of(half, 6), most)
    assert not is_carried(APPROVE, stakes_of(half, 6), stakes_of(half, 6), most)


def test_the_displayed_share_is_the_exact_threshold() -> None:
    draw = random.Random(7)
    for _ in range(300):
        threshold, turnout = draw.choice((APPROVE, MAJORITY, OBJECT)), draw.randrange(100, ALL)
        share = Fraction(needed_share(threshold, turnout, ALL), PARTS)
        ayes = draw.randrange(turnout + 1)
        if abs(Fraction(ayes, turnout) - share) > Fraction(1, turnout):
            assert carried(threshold, ayes, turnout - ayes) == (Fraction(ayes, turnout) > share)


def test_an_empty_vote_counts_zero() -> None:
    assert count(NOTHING) == 0
