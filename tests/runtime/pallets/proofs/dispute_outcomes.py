"""Opening a dispute, and deciding it without playing it."""

from __future__ import annotations

from tests.runtime.market import referee
from tests.runtime.market.market import Market
from tests.support.chain import account


def open_dispute(market: Market, challenger: str, segment: int) -> None:
    market.submit(challenger, referee.Open(market.task, segment))


def win(market: Market, challenger: str, segment: int) -> None:
    """Decide a dispute for the challenger; where it was the last one, the next block punishes the solver."""
    market.submit("//Alice", referee.Win(market.task, segment, account(challenger)))
    market.skip(1)


def lose(market: Market, challenger: str, segment: int) -> None:
    market.submit("//Alice", referee.Lose(market.task, segment, account(challenger)))
