"""Whether a coalition is lucky more often than its stake or an estimate allows: a sequential test by betting.

Each draw multiplies the *evidence* by a likelihood ratio whose expectation is at most 1 if the coalition's chance is at
most its bound. By Ville's inequality the product then ever reaches x with probability at most 1 / x, whatever the
coalition does and whenever the test stops.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import prod
from typing import Any, NamedTuple

DRAWS = {"Assigned": "solver", "VerifierDrawn": "verifier", "ProfilerDrawn": "verifier", "CommitteeDrawn": "holder"}
"""The events that report a draw, and the role that is drawn."""
ADVANTAGES = (0.2, 0.5, 0.9)
"""The alternatives that are bet on: the part of its lost draws that the coalition turns into wins."""
FEW_SOLVERS = 6


class Draw(NamedTuple):
    """One draw: the most that the coalition's chance may be, and whether it won. ``kind`` and ``who`` are those of the
    fault that too many wins would be."""

    kind: str
    who: str
    chance: float
    is_won: bool


def drawn_by(event: Any) -> bytes:
    """Return the account that was drawn, or the first seat of a committee."""
    role = DRAWS[type(event).__name__]
    if role == "holder":
        return bytes(next(iter(event.committee), b""))
    return bytes(getattr(event, role))


def warranted_chance(role: str, stake: int, others: Sequence[int]) -> float:
    """Return the most that a stake may be drawn among the other stakes that qualify.

    A solver is drawn among the cheapest asks that hold half of the stake, so the cheapest has up to twice its share.
    Among few solvers it may have more.
    """
    if not others or (role == "solver" and len(others) + 1 < FEW_SOLVERS):
        return 1.0
    factor = 2 if role == "solver" else 1
    return min(1.0, factor * stake / (stake + sum(others)))


def evidence(draws: Sequence[Draw]) -> float:
    """Return how many times likelier the draws are if the coalition has an advantage than if it has none."""

    def ratio(draw: Draw, advantage: float) -> float:
        return 1 + advantage * (1 / draw.chance - 1) if draw.is_won else 1 - advantage

    counted = [draw for draw in draws if 0 < draw.chance < 1]
    return sum(prod(ratio(draw, advantage) for draw in counted) for advantage in ADVANTAGES) / len(ADVANTAGES)
