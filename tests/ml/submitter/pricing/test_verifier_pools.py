"""The bound on the chance that a drawn verifier is honest, compared with every draw from small pools."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from fractions import Fraction
from itertools import combinations, permutations
from random import Random

import pytest

from solvent.ml.submitter.matching.verifier_pools import compute_catch_chance
from solvent.runtime.market_parameters import PARTS


def list_draws(bonds: Sequence[int], count: int) -> Iterator[tuple[tuple[int, ...], Fraction]]:
    """Yield every sequence of verifiers that is drawn by stake without replacement, with its probability."""
    for drawn in permutations(range(len(bonds)), count):
        chance = Fraction(1)
        left = sum(bonds)
        for index in drawn:
            chance *= Fraction(bonds[index], left)
            left -= bonds[index]
        yield drawn, chance


@pytest.mark.parametrize("seed", range(40))
def test_no_coalition_gets_a_share_or_hides_from_a_sample_more_often_than_the_bound(seed: int) -> None:
    """Before the draw, a verifier of the estimate's pool may leave it, and up to two from outside join it."""
    dice = Random(seed)
    estimated = sorted((dice.choice((10, 10, 11, 14, 40)) for _ in range(5)), reverse=True)
    stayed = dice.sample(estimated, dice.randint(4, 5))
    bonds = stayed + [dice.choice((2, 5, 40)) for _ in range(dice.randint(0, 2))]
    count = dice.randint(1, 3)
    draws = list(list_draws(bonds, count))
    for coalition in (*combinations(range(len(bonds)), 1), *combinations(range(len(bonds)), 2)):
        bad_stake = sum(bonds[index] for index in coalition)
        smallest = min(*estimated, *bonds)
        catch = Fraction(compute_catch_chance(estimated, sum(stayed), bad_stake * PARTS, count, smallest), PARTS)
        for share in range(count):
            assert sum(chance for drawn, chance in draws if drawn[share] not in coalition) >= catch
        for audited in (Fraction(3, 10), Fraction(1)):
            missed = sum(chance * (1 - audited) ** len(set(drawn) - set(coalition)) for drawn, chance in draws)
            assert missed <= (1 - catch * audited) ** count


@pytest.mark.parametrize("draws", [1, 3, 8])
def test_equal_bonds_lose_nothing_by_being_drawn_without_replacement(draws: int) -> None:
    assert compute_catch_chance([100] * 8, 800, 160 * PARTS, draws, 100) == 0.8 * PARTS


def test_the_second_verifier_after_one_large_bond_is_hardly_relied_on() -> None:
    """If the two small ones collude, it is honest with the chance 2/10 * 8/9, not 8/10."""
    assert compute_catch_chance([800, 100, 100], 1_000, 200 * PARTS, 2, 100) == 0.1 * PARTS
