"""What verifiers gain by skipping replays of a full audit, in games of the exploit search.

The coalition has most of the verifiers' stake, so that it is drawn in every game, and the solver is honest.
"""

from __future__ import annotations

from statistics import fmean
from typing import NamedTuple

from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.profit.game import Game
from solvent.bench.market.profit.strategies import SKIPPING, Setting, Strategy, Tactic
from solvent.bench.report import Table
from solvent.runtime.parameters import TOKEN

SETTING = Setting("testnet", ("exact",), verifiers=3, roles=("verifier",), accounts=2, percent=90, full_audit=True)


class Skipping(NamedTuple):
    """The coalition's gain in each game with this ``cheat``, in units, beyond the pay for what it did replay."""

    cheat: str
    gains: tuple[int, ...]


def play_skipping(rules: Rules, seed: int, games: int, setting: Setting = SETTING) -> list[Skipping]:
    """Play each way of skipping replays ``games`` times."""

    def gain(cheat: str, number: int) -> int:
        return Game(rules, Strategy(seed + number, setting, (Tactic("cheat", how=cheat),))).play().gain

    return [Skipping(cheat, tuple(gain(cheat, number) for number in range(games))) for cheat in SKIPPING]


def skipping_table(played: list[Skipping]) -> Table:
    """Return the games' results as a table."""
    rows = tuple(
        (cheat, str(len(gains)), *(f"{amount / TOKEN:+,.0f}" for amount in (fmean(gains), max(gains))))
        for cheat, gains in played
    )
    return Table(
        "Skipping replays of a full audit", ("verifiers' strategy", ">games", ">mean SOLV", ">best game"), rows
    )
