"""The end of a dispute: by a verdict of the game, or by timeout."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from solvent.runtime.codec import replace
from solvent.runtime.dispute.game import turn
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Evidence, Game, Reason, Verdict
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, caps, proofs, treasury
from solvent.runtime.pallets.disputes.clocks import has_stake, prune_replays, stop_clock
from solvent.runtime.pallets.disputes.open_disputes import leave, walk
from solvent.runtime.pallets.disputes.storage import (
    CHALLENGER_WON,
    DEFENDER_WON,
    DISPUTES,
    FROM_RESERVE,
    GAMES,
    LINES,
    LINKS,
    MAGNITUDE,
    OPEN,
    PALLET,
    PROFILE,
    PROOF,
    TIMEOUTS,
    VERDICTS,
    Dispute,
    DisputeDecided,
    DisputeEnded,
    UnknownDispute,
    bond_reason,
    parameters,
)
from solvent.runtime.pallets.workers.bonds import return_to_reserve
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

STALE_AT_ONCE = 32
"""How many stale deadlines a block may skip for each one that it may act on."""

Owner = Callable[[Context, Dispute, Verdict], None]
OWNERS: dict[str, Owner] = {}
"""`ClaimKind` -> the function that acts on the verdict of such a dispute. Later pallets register theirs."""


@PALLET.on_initialize
def process_timeouts(ctx: Context) -> None:
    """Decide the disputes whose mover's clock has run out.

    Every move leaves a stale deadline. Many of those are skipped in a block, so that busy games do not delay others.
    """
    limit = parameters(ctx.state).timeouts_per_block
    for timeout in TIMEOUTS.drain(ctx, STALE_AT_ONCE * limit, limit * CALLS["disputes.timeout"]):
        ctx.consume(CALLS["disputes.stale"])
        dispute = DISPUTES.get(ctx.state, timeout.dispute)
        if dispute is None or dispute.moves != timeout.moves or ctx.clock < dispute.deadline:
            continue
        game = GAMES.get(ctx.state, timeout.dispute)
        if game is None:
            continue
        ctx.consume(CALLS["disputes.timeout"])
        timed_out = turn(game)
        resolve(ctx, timeout.dispute, stop_clock(ctx, dispute, timed_out), silence(game, timed_out))


def silence(game: Game, silent: Party) -> Verdict:
    """Return the verdict against a party whose clock has run out."""
    evidence = Evidence(
        step=game.claim.job.first_step + max(game.step - 1, 0),
        value=game.value,
        operator="",
        element=game.element,
        operation=0,
        opcode="",
        operand="",
        operands=(),
        claimed="",
        computed=f"no {game.phase} from the {silent}",
        log=(),
    )
    return Verdict(winner=silent.opponent, reason=Reason.SILENCE, evidence=evidence, trail=game.trail)


def resolve(ctx: Context, number: int, dispute: Dispute, verdict: Verdict) -> None:
    """End a dispute: move the bond, and notify the pallet that owns the claim.

    That pallet slashes a losing defender once the other disputes have ended. Nothing here may fail, whatever
    the parties have done since the dispute opened, so a loser pays only what is held.
    """
    GAMES.delete(ctx.state, number)
    leave(ctx.state, dispute.task, number)
    prune_replays(ctx, dispute)
    VERDICTS.put(ctx.state, number, verdict)
    challenger_won = verdict.winner is Party.CHALLENGER
    reason = bond_reason(number)
    bond = balances.held(ctx.state, dispute.challenger, reason)
    # What the bond lacks, or has paid in fees, comes out of the treasury's part before the defender's.
    shortfall = dispute.bond - bond
    # Without the treasury's part, a cheat could gain time by disputing itself for free.
    to_treasury = 0
    is_silent = verdict.reason is Reason.SILENCE
    if not challenger_won and is_silent and has_stake(ctx.state, dispute.task, dispute.challenger):
        to_treasury = bond  # nobody earns from a worker's silence
    elif not challenger_won:
        treasury_share = min(parameters(ctx.state).bond // 2, dispute.bond)
        to_treasury = max(treasury_share - shortfall, 0)
    if challenger_won and FROM_RESERVE.contains(ctx.state, number):
        return_to_reserve(ctx, dispute.challenger, dispute.task, reason)
    elif challenger_won:
        balances.release(ctx, dispute.challenger, reason, bond)
    else:
        balances.move_held(ctx, dispute.challenger, reason, treasury.ACCOUNT, to_treasury)
        balances.move_held(ctx, dispute.challenger, reason, dispute.defender, bond - to_treasury)
        caps.on_earned(ctx.state, dispute.defender, bond - to_treasury)
    FROM_RESERVE.delete(ctx.state, number)
    status = CHALLENGER_WON if challenger_won else DEFENDER_WON
    DISPUTES.put(ctx.state, number, replace(dispute, status=status, waits_for="", ended=ctx.number))
    ctx.deposit(
        DisputeDecided(
            dispute=number,
            task=dispute.task,
            segment=dispute.segment,
            challenger=dispute.challenger,
            defender=dispute.defender,
            winner=verdict.winner,
            reason=verdict.reason,
            evidence=verdict.evidence,
            trail=verdict.trail,
            bond=0 if challenger_won else bond,
            to_treasury=to_treasury,
        )
    )
    if has_outlived_proof(ctx.state, dispute):
        proofs.DISPUTES.delete(
            ctx.state,
            proofs.DisputeKey(
                task=dispute.task, segment=dispute.segment, challenger=dispute.challenger, is_demand=False
            ),
        )
    else:
        OWNERS[dispute.kind](ctx, dispute, verdict)


def has_outlived_proof(state: State, dispute: Dispute) -> bool:
    """Return whether a dispute's task has settled without it, which only one from runtime version 5 can have."""
    board = proofs.AUDITS.get(state, dispute.task)
    stands = board is not None and board.attempt == dispute.attempt and proofs.is_live(board)
    return dispute.kind != PROFILE and not stands


def on_proof_decided(ctx: Context, dispute: Dispute, verdict: Verdict) -> None:
    """Hand the verdict about a solver's checkpoint or magnitude to the proofs pallet."""
    by_silence = verdict.reason is Reason.SILENCE
    if verdict.winner is Party.CHALLENGER:
        proofs.on_challenger_won(
            ctx,
            dispute.task,
            dispute.segment,
            dispute.challenger,
            by_silence=by_silence,
            is_magnitude=dispute.kind == MAGNITUDE,
        )
    else:
        proofs.on_challenger_lost(ctx, dispute.task, dispute.segment, dispute.challenger, by_silence)


OWNERS[PROOF] = OWNERS[MAGNITUDE] = on_proof_decided


def require_open(state: State, number: int) -> tuple[Dispute, Game]:
    """Return an open dispute and its game. Raises `UnknownDispute` or `DisputeEnded`."""
    dispute = DISPUTES.get(state, number)
    game = GAMES.get(state, number)
    if dispute is None:
        raise UnknownDispute(f"dispute {number}")
    if game is None:
        raise DisputeEnded(f"dispute {number} ended in block {dispute.ended}: {dispute.status}")
    return dispute, game


def _is_of_worker(state: State, dispute: Dispute) -> bool:
    """Return whether the proof's solver or one of its verifiers opened a dispute, which may then hold no bond."""
    task, _, board = proofs.require_board(state, dispute.task)
    return dispute.challenger == task.solver or proofs.find_audit(board, dispute.challenger) is not None


@PALLET.check
def check(state: State) -> None:
    """Check that every open dispute has a game, a held bond and a running clock, and is listed for a live proof."""
    listed = {number for _, line in LINES.items(state) for number in walk(line, partial(LINKS.get, state))}
    if {number for number, _ in LINKS.items(state)} != listed:
        raise InvariantBroken("a dispute stands in no line, or in one without having joined it")
    if not listed.issuperset(FROM_RESERVE.keys(state)):
        raise InvariantBroken("a dispute that has ended still has a bond from a reserve")
    running = {(item.dispute, item.moves) for _, item in TIMEOUTS.pending(state)}
    for number, dispute in DISPUTES.items(state):
        is_open = dispute.status == OPEN
        if is_open != GAMES.contains(state, number) or is_open != (number in listed):
            raise InvariantBroken(f"dispute {number} is {dispute.status}, but its game or its place says otherwise")
        held = balances.held(state, dispute.challenger, bond_reason(number))
        if (held > 0) != is_open and (held or not _is_of_worker(state, dispute)):
            raise InvariantBroken(f"dispute {number} is {dispute.status} and holds {held} of a bond of {dispute.bond}")
        if is_open and (number, dispute.moves) not in running:
            raise InvariantBroken(f"the clock of dispute {number} has no deadline")
        if is_open and has_outlived_proof(state, dispute):
            raise InvariantBroken(f"dispute {number} has outlived the proof that it is about")
