"""Losses: who has lost disputes about a proof, and to whom.

The loser of a dispute is *convicted*, and is slashed only when all disputes and commitments about the proof have ended.
All winners then share the reward. If only the first were paid, a cheat's accomplice, which needs no replay, would
always be first.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, replace
from solvent.runtime.pallets.proofs.storage import PALLET
from solvent.runtime.state import Map, State

MAXIMUM_WINNERS = 8
"""The most winners against one loser. A ninth share would be a 256th of the reward."""


class LossKey(Record):
    """An account that is liable for a claim about an attempt's proof: its solver, or one of its verifiers."""

    task: Hash
    attempt: U32
    loser: AccountId


class Loss(Record):
    """What became of somebody's claims: ``winners`` of disputes about them, the first `MAXIMUM_WINNERS`; the segments
    that the game computed to be wrong (``refuted``), and those that were lost by silence (``conceded``). ``share`` is
    what each winner was paid, once the loser is punished. What no verdict speaks of is in neither list."""

    winners: tuple[AccountId, ...]
    refuted: tuple[U32, ...]
    conceded: tuple[U32, ...]
    share: U63


NOTHING = Loss(winners=(), refuted=(), conceded=(), share=0)

LOSSES: Map[LossKey, Loss] = PALLET.map("losses", LossKey, Loss)
"""The losses are kept, so that everybody can read what a dispute paid."""


def convict(state: State, key: LossKey, winner: bytes, segment: int | None, by_silence: bool) -> None:
    """Note that somebody lost a dispute about a segment; None where it was about something that no verdict speaks of.
    Nobody counts twice, however often it won."""
    loss = LOSSES.get(state, key) or NOTHING
    if winner not in loss.winners and len(loss.winners) < MAXIMUM_WINNERS:
        loss = replace(loss, winners=(*loss.winners, winner))
    if segment is not None and by_silence and segment not in loss.conceded:
        loss = replace(loss, conceded=(*loss.conceded, segment))
    elif segment is not None and not by_silence and segment not in loss.refuted:
        loss = replace(loss, refuted=(*loss.refuted, segment))
    LOSSES.put(state, key, loss)


def share_of(loss: Loss | None, challenger: bytes) -> int:
    """Return what a challenger earned of a loser's stake; 0 before that is known, and for who is no winner."""
    return loss.share if loss is not None and challenger in loss.winners else 0
