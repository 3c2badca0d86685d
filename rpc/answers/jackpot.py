"""RPC response types for verifiers' witnesses and jackpots."""

from __future__ import annotations

from typing import Literal, TypedDict

from solvent.rpc.answers.basic_types import AccountJson, AmountJson, HashJson


class JackpotTermsJson(TypedDict):
    """The jackpot pot and the terms of witness challenges. One passed audit in ``rarity`` must post a false witness (a
    forced error). Finding it pays ``multiple`` times the audit fee, up to 10 % of the pot. A commitment costs ``fee``,
    and holds ``bond`` plus the value of the replay until it is revealed."""

    pot: AmountJson
    rarity: int
    multiple: int
    fee: AmountJson
    bond: AmountJson


class OpenWitnessJson(TypedDict):
    """A witness that can still be challenged. ``phase`` is ``window`` (commitments are accepted) or ``revealing``, and
    ends at finalized height ``until``. ``commitments`` counts the unrevealed ones. ``forced`` is known once the
    verifier has revealed its secret."""

    task: HashJson
    verifier: AccountJson
    phase: Literal["window", "revealing"]
    until: AmountJson
    segments: list[int]
    witness: HashJson
    jackpot: AmountJson
    commitments: int
    forced: bool | None
