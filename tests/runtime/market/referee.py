"""A pallet that reports outcomes of disputes at will: the market's side of the game, without the game."""

from __future__ import annotations

from functools import partial

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, replace
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Reason
from solvent.runtime.pallet import Context, Pallet
from solvent.runtime.pallets import disputes, proofs
from solvent.runtime.pallets.disputes.outcome import resolve, silence
from solvent.runtime.pallets.proofs.storage import REVEALING
from solvent.runtime.vm.job import Claim
from tests.runtime.market.market import SUBMITTER, Market
from tests.support import probe

PALLET = Pallet("referee")


@PALLET.event
class Claimed(Record):
    claim: Claim


class Open(Record):
    """Dispute a segment."""

    task: Hash
    segment: U32


class Win(Record):
    """That challenger won."""

    task: Hash
    segment: U32
    challenger: AccountId
    by_silence: bool = False


class Lose(Record):
    """That challenger lost."""

    task: Hash
    segment: U32
    challenger: AccountId


class Decide(Record):
    """End a dispute as its last move would."""

    dispute: U63
    winner: str
    reason: str


@PALLET.call(weight=1_000)
def decide(ctx: Context, origin: bytes, args: Decide) -> None:
    dispute, game = disputes.require_open(ctx.state, args.dispute)
    verdict = silence(game, Party(args.winner).opponent)
    resolve(ctx, args.dispute, dispute, replace(verdict, reason=Reason(args.reason)))


@PALLET.call(weight=1_000)
def open_dispute(ctx: Context, origin: bytes, args: Open) -> None:
    """As a verifier that follows up its verdict, or as somebody who had committed to the challenge."""
    _, _, board = proofs.require_board(ctx.state, args.task)
    committed = proofs.find_audit(board, origin) is None
    if committed and board.phase == REVEALING:
        raise proofs.WindowClosed("nobody has committed to anything any more")
    ctx.deposit(Claimed(proofs.on_dispute_opened(ctx, args.task, args.segment, origin, committed)))


def require_open(ctx: Context, args: Win | Lose) -> None:
    """No dispute ends twice, though two people may say so in one block."""
    if not proofs.DISPUTES.contains(
        ctx.state, proofs.DisputeKey(args.task, args.segment, args.challenger, is_demand=False)
    ):
        raise proofs.NoProof("nobody disputes that")


@PALLET.call(weight=1_000)
def win(ctx: Context, origin: bytes, args: Win) -> None:
    require_open(ctx, args)
    proofs.on_challenger_won(ctx, args.task, args.segment, args.challenger, args.by_silence)


@PALLET.call(weight=1_000)
def lose(ctx: Context, origin: bytes, args: Lose) -> None:
    require_open(ctx, args)
    proofs.on_challenger_lost(ctx, args.task, args.segment, args.challenger)


registered = partial(probe.registered, PALLET)
"""The pallet is part of the runtime inside the block."""


def refute(market: Market, number: int = 0) -> None:
    """Let the challenger win a dispute by the chain's arithmetic, and not by the defender's silence."""
    with registered():
        market.submit(SUBMITTER, Decide(number, Party.CHALLENGER, Reason.WRONG_RESULT))
