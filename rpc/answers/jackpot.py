"""RPC response types for verifiers' witnesses and jackpots."""

from __future__ import annotations

from typing import Literal, TypedDict

from solvent.rpc.answers.basic_types import AccountJson, AmountJson, HashJson


class JackpotTermsJson(TypedDict):
    """The balance of the pot, and the terms of bets on witnesses. On average, one passed audit in ``rarity`` has a
    forced error. Finding it pays up to ``multiple`` times the price of the replay that the witness covers, and at most
    10 % of the pot.

    ``fee`` is the least that a bet costs, and each further bet on the same witness costs more. A bet also locks a
    deposit until it is revealed. ``bond`` is the smallest deposit; a costly replay needs more.
    """

    pot: AmountJson
    rarity: int
    multiple: int
    fee: AmountJson
    bond: AmountJson


class OpenWitnessJson(TypedDict):
    """A witness that can still be challenged. ``phase`` is ``window`` while whistleblowers can bet, and ``revealing``
    while they reveal their bets. The phase ends at clock height ``until``. ``commitments`` counts the unrevealed bets.

    ``witness`` is the first witness that the verifier published. ``forced`` is null until the verifier has revealed
    whether that witness was a forced error, and then gives the answer.

    Revealing a forced error leads to a second challenge window, for the witness that the verifier claims is true. The
    chain resets ``forced`` to false before it opens that window."""

    task: HashJson
    verifier: AccountJson
    phase: Literal["window", "revealing"]
    until: AmountJson
    segments: list[int]
    witness: HashJson
    jackpot: AmountJson
    commitments: int
    forced: bool | None
