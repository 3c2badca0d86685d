"""Losses: who has lost disputes about a proof, and to whom.

A loss is recorded at once, but the slash comes only when all disputes and commitments about the proof have ended.
All winners then share the reward. If only the first were paid, a cheat's accomplice, which needs no replay, would
always be first.

A worker that has only been silent may be honest, so nobody earns from its stake (`is_forfeit`). If one dispute refutes
it, those against whom it stayed silent share too: otherwise a cheat would play only against its accomplice.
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
    """The task's id."""
    attempt: U32
    """The task's attempt (`Task.attempt`), which tells its successive proofs apart."""
    loser: AccountId
    """The account of the solver or verifier."""


class Loss(Record):
    """The disputes that one worker has lost in one attempt. A refuted magnitude is in neither list."""

    winners: tuple[AccountId, ...]
    """The first `MAXIMUM_WINNERS` accounts that won against it."""
    refuted: tuple[U32, ...]
    """The segments that the chain computed to be wrong, or wrongly encrypted."""
    conceded: tuple[U32, ...]
    """The segments that it lost otherwise: by a timeout, over a demanded state, or to an accusation."""
    share: U63
    """The units paid to each winner; 0 until the loser is slashed."""


EMPTY_LOSS = Loss(winners=(), refuted=(), conceded=(), share=0)
"""An empty loss. Stored for a solver, it voids the proof without a slash."""

LOSSES: Map[LossKey, Loss] = PALLET.map("losses", LossKey, Loss)
"""Worker -> its lost disputes. They are kept until the task is pruned, so that clients can read what a dispute paid."""


def record_loss(state: State, key: LossKey, winner: bytes, segment: int | None, by_silence: bool) -> None:
    """Record a lost dispute, without slashing yet. A winner counts once, however often it wins.

    ``segment`` counts as conceded if it was lost ``by_silence``, else as refuted. A refuted magnitude has None.
    """
    loss = LOSSES.get(state, key) or EMPTY_LOSS
    if winner not in loss.winners and len(loss.winners) < MAXIMUM_WINNERS:
        loss = replace(loss, winners=(*loss.winners, winner))
    if segment is not None and by_silence and segment not in loss.conceded:
        loss = replace(loss, conceded=(*loss.conceded, segment))
    elif segment is not None and not by_silence and segment not in loss.refuted:
        loss = replace(loss, refuted=(*loss.refuted, segment))
    LOSSES.put(state, key, loss)


def is_forfeit(loss: Loss) -> bool:
    """Return whether a worker has lost by silence, and none of its segments was shown to be wrong."""
    return bool(loss.conceded) and not loss.refuted


def share_of(loss: Loss | None, challenger: bytes) -> int:
    """Return the units that a challenger earned of a loser's stake; 0 before the slash, or if it is not a winner."""
    return loss.share if loss is not None and challenger in loss.winners else 0
