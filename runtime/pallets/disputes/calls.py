"""The call that plays a move in an open dispute."""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Record, encode, replace
from solvent.runtime.dispute.game import apply_move, program_of, turn
from solvent.runtime.dispute.moves import Move, OpenOperand, OpenValue, Party, PostGroup
from solvent.runtime.dispute.records import Cursor, Game, Verdict
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.disputes.clocks import charge_move, put_open_dispute, start_clock
from solvent.runtime.pallets.disputes.fees import bill_challenger, replenish_bond
from solvent.runtime.pallets.disputes.outcome import require_open, resolve
from solvent.runtime.pallets.disputes.storage import (
    DISPUTES,
    GAMES,
    MOVES,
    PALLET,
    ClockEmpty,
    Dispute,
    LoggedMove,
    MovePlayed,
    NotAParty,
    StaleMove,
)
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


class Play(Record):
    """Play one move in a dispute."""

    dispute: U63
    """The dispute's number."""
    number: U32
    """The number of moves before this one, so that a repeated or delayed move is never taken for a later one."""
    move: Move
    """The move (`solvent.runtime.dispute.moves`)."""


def may_play(state: State, origin: bytes, args: Play) -> bool:
    """Return whether a move is due from the signer, so that it is free and may use a block's reserved share."""
    dispute = DISPUTES.get(state, args.dispute)
    return dispute is not None and is_turn_of(dispute, origin)


def weigh_play(args: Play) -> int:
    """Return a move's weight. Groups and openings execute operations and may end the game; others only hash nodes."""
    decides = isinstance(args.move, PostGroup | OpenOperand | OpenValue)
    return CALLS["disputes.play"] + (CALLS["disputes.play.group"] if decides else 0)


def weigh_game(state: State, args: Play) -> int:
    """Return the weight of opening the disputed program, which every move needs.

    With a plan, that is the first program and the largest of the others: the move that selects a step opens two.
    """
    game = GAMES.get(state, args.dispute)
    if game is None:
        return 0
    plan = tasks.PLANS.get(state, game.claim.job.program)
    others = [tasks.weigh_program(state, root) for root in plan.programs[1:]] if plan else []
    return tasks.weigh_program(state, game.claim.job.program) + max(others, default=0)


@PALLET.call(weight=weigh_play, operational=may_play, load=weigh_game, free=may_play)
def play(ctx: Context, origin: AccountId, args: Play) -> None:
    """Play a move, which continues the game or ends it.

    The dispute's challenger pays the fee of a legal move. An illegal one fails, and its sender's clock keeps running.
    """
    dispute, game = require_open(ctx.state, args.dispute)
    mover = party_of(dispute, origin)
    if args.number != dispute.moves:
        raise StaleMove(f"move {args.number} of dispute {args.dispute}, which has {dispute.moves}")
    if mover is turn(game) and ctx.clock >= dispute.deadline:
        raise ClockEmpty(f"the {mover}'s clock was empty at clock height {dispute.deadline}")
    plan = tasks.PLANS.get(ctx.state, game.claim.job.program)
    program = tasks.checked_program(ctx, program_of(game, plan))
    after = apply_move(game, program, args.move, mover, plan)
    if mover is Party.CHALLENGER:
        replenish_bond(ctx, args.dispute, dispute, weigh_game(ctx.state, args))
    bill_challenger(ctx, args.dispute, dispute)
    dispute = replace(charge_move(ctx, dispute, mover), moves=dispute.moves + 1)
    if isinstance(after, Verdict):
        _log_move(ctx, args, dispute, mover, None, game.cursor)
        resolve(ctx, args.dispute, dispute, after)
        return
    dispute = start_clock(ctx, dispute, after, game)
    put_open_dispute(ctx.state, args.dispute, dispute, after)
    _log_move(ctx, args, dispute, mover, after, after.cursor)


def is_turn_of(dispute: Dispute, who: bytes) -> bool:
    """Return whether the dispute waits for this account."""
    if dispute.waits_for == Party.DEFENDER:
        return who == dispute.defender
    return dispute.waits_for == Party.CHALLENGER and who == dispute.challenger


def party_of(dispute: Dispute, who: bytes) -> Party:
    """Return the side that an account plays on. Raises `NotAParty`."""
    if who == dispute.defender:
        return Party.DEFENDER
    if who == dispute.challenger:
        return Party.CHALLENGER
    raise NotAParty(f"{who.hex()} is neither challenger nor defender")


def _log_move(ctx: Context, args: Play, dispute: Dispute, mover: Party, after: Game | None, cursor: Cursor) -> None:
    """Log a move and emit its event. ``after`` is the continuing game, if there is one."""
    kind = type(args.move).__name__
    size = len(encode(args.move))
    logged = LoggedMove(
        mover=mover,
        kind=kind,
        bytes=size,
        level=cursor.level,
        width=cursor.width,
        height=cursor.height,
        index=cursor.index,
        block=ctx.number,
    )
    MOVES.put(ctx.state, (args.dispute, args.number), logged)
    ctx.deposit(
        MovePlayed(
            dispute=args.dispute,
            number=args.number,
            mover=mover,
            kind=kind,
            bytes=size,
            phase="decided" if after is None else after.phase,
            turn="" if after is None else turn(after),
            level=cursor.level,
            width=cursor.width,
            height=cursor.height,
            index=cursor.index,
            deadline=0 if after is None else dispute.deadline,
        )
    )
