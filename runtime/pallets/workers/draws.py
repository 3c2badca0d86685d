"""The draws of runtime versions 1 and 2 as pure functions, with which clients estimate prices and chances.

The chain draws by `auction`. If every worker qualifies, that gives the same prices, and the same chances but for ties.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import U63, AccountId, Record
from solvent.runtime.random_draws import derive_number, draw_several, find_ticket
from solvent.runtime.trees import hash_tagged

ELIGIBLE = 5
"""The fewest asks in the first round of a solver's draw, if there are that many."""


class Ask(Record):
    """One standing offer: the price of a unit of gas, and the stake that weighs in a draw."""

    price: U63
    """The least pay that the worker asks per gas."""
    account: AccountId
    """The worker's account."""
    stake: U63
    """Its bond, which is its weight in the draw."""


class Choice(Record):
    """The outcome of a draw: who works, at which price for a unit of gas."""

    account: AccountId
    """The worker's account."""
    price: U63
    """What the worker is paid per gas."""


def rank_asks(asks: Sequence[Ask], limit: int, randomness: bytes) -> list[Ask]:
    """Return asks at or under the limit, cheapest first. Ties fall by the random string, so no address is better."""
    affordable = [ask for ask in asks if ask.price <= limit and ask.stake > 0]
    return sorted(affordable, key=lambda ask: (ask.price, hash_tagged(b"solvent:tie", randomness + ask.account)))


def choose_solver(asks: Sequence[Ask], limit: int, randomness: bytes) -> Choice | None:
    """Draw the solver and its price, or None where nobody asks for as little as the limit."""
    ranked = rank_asks(asks, limit, randomness)
    if not ranked:
        return None
    half = -(-sum(ask.stake for ask in ranked) // 2)
    eligible = ranked[: count_cheapest(ranked, half)]
    ticket = derive_number(randomness, b"solver", sum(ask.stake for ask in eligible))
    account = eligible[find_ticket([ask.stake for ask in eligible], ticket)].account
    others = [ask for ask in ranked if ask.account != account]
    enough = count_cheapest(others, half)
    return Choice(account=account, price=others[enough - 1].price if enough is not None else limit)


def count_cheapest(ranked: Sequence[Ask], stake: int) -> int | None:
    """Return how many of the first asks are at least `ELIGIBLE` and hold at least ``stake``; None where all do not."""
    held = 0
    for count, ask in enumerate(ranked, 1):
        held += ask.stake
        if count >= ELIGIBLE and held >= stake:
            return count
    return None


def choose_verifiers(asks: Sequence[Ask], limit: int, count: int, randomness: bytes) -> tuple[bytes, ...]:
    """Draw up to ``count`` different verifiers, one after the other without replacement."""
    ranked = rank_asks(asks, limit, randomness)
    return draw_several([(ask.account, ask.stake) for ask in ranked], count, randomness, b"verifier")
