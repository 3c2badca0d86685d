"""The outcome of bets on witnesses: slashes, jackpots, and the proof's next phase."""

from __future__ import annotations

from collections.abc import Iterable

from solvent.runtime.codec import replace
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Reason, Verdict
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, caps, disputes, proofs, system, tasks, treasury, workers
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.pallets.jackpot.calls import bond_reason, forfeit_bet, unproven
from solvent.runtime.pallets.jackpot.passes import END, on_pass_decided
from solvent.runtime.pallets.jackpot.storage import (
    EMPTY,
    PALLET,
    ROUNDS,
    Round,
    RoundKey,
    WitnessRefuted,
    WitnessStood,
)
from solvent.runtime.pallets.proofs import LOSSES, LossKey
from solvent.runtime.pallets.proofs.board import (
    end_window,
    open_window,
    put_audit,
    replace_verifier,
    schedule_jackpot_check,
)
from solvent.runtime.pallets.proofs.lost_disputes import is_forfeit, record_loss
from solvent.runtime.pallets.proofs.rewards import jackpot_share
from solvent.runtime.pallets.proofs.storage import PROOFS, REPLACED, REVEALING, WINDOW, Board
from solvent.runtime.pallets.proofs.verdicts import slash_verifier
from solvent.runtime.pallets.tasks.duties import EXPOSE, MISSED_MOVE, OPEN_BET
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


@PALLET.on_initialize
def process_rounds(ctx: Context) -> None:
    """Conclude the scheduled boards whose bets are decided, and refund the bets that never will be."""
    market = workers.parameters(ctx.state)
    for item in proofs.REVELATIONS.drain(ctx, market.deadlines_per_block, market.deadline_weight):
        ctx.consume(CALLS["jackpot.look"])
        board = proofs.AUDITS.get(ctx.state, item.task)
        if board is None or board.attempt != item.attempt or not proofs.is_live(board):
            _refund_bets(ctx, item.task, item.attempt, range(item.place))
        elif board.phase != REVEALING:  # a verifier that was replaced or unstaked (`proofs.overdue`) answers no bet
            ended = [index for index, audit in enumerate(board.audits) if audit.proven or audit.status == REPLACED]
            _refund_bets(ctx, item.task, item.attempt, ended)
        elif _is_decided(ctx, item.task, board):
            ctx.consume(CALLS["jackpot.deadline"] + CALLS["jackpot.deadline.audit"] * len(unproven(board)))
            _conclude(ctx, item.task, board)


def _is_decided(ctx: Context, task_id: bytes, board: Board) -> bool:
    """Return whether everybody has revealed or missed the deadline, and no dispute is open."""
    is_time_over = ctx.clock >= board.window
    for index in unproven(board):
        betting = ROUNDS.get(ctx.state, RoundKey(task=task_id, attempt=board.attempt, place=index)) or EMPTY
        if betting.disputes:
            return False
        if not is_time_over and (not betting.exposed or betting.sealed):
            return False
    return True


def _conclude(ctx: Context, task_id: bytes, board: Board) -> None:
    """Slash and replace verifiers that withheld or were refuted, and pay for the witnesses that stood.

    If no verifier was replaced, open another window after a forced error, or else settle.
    """
    task = tasks.require_task(ctx.state, task_id)
    attempt = board.attempt
    needs_window = False
    for index in unproven(board):
        key = RoundKey(task=task_id, attempt=attempt, place=index)
        betting = ROUNDS.get(ctx.state, key) or EMPTY
        loss_key = LossKey(task=task_id, attempt=attempt, loser=board.audits[index].verifier)
        if not betting.exposed or LOSSES.contains(ctx.state, loss_key):
            task, board = _refute(ctx, key, loss_key, betting, task, board)
            continue
        for bet in betting.sealed:
            forfeit_bet(ctx, key, bet, board.audits[index], task.spec.price_limit)
        betting = replace(betting, sealed=())
        if betting.forced:
            # The witness that it stands by has only now become known: it needs a window of its own.
            ROUNDS.put(ctx.state, key, replace(betting, forced=False))
            needs_window = True
            continue
        _pay_winners(ctx, key, betting, board)
        board = put_audit(ctx, task_id, board, index, replace(board.audits[index], proven=True))
    # Replacing a verifier has started a search, after which another window opens.
    if board.phase != REVEALING:
        return
    if needs_window:
        open_window(ctx, task_id, task, board)
        return
    proof = PROOFS.get(ctx.state, task_id)
    assert proof is not None
    end_window(ctx, task_id, task, proof, board)


def _pay_winners(ctx: Context, key: RoundKey, betting: Round, board: Board) -> None:
    """Pay the bettors that found a forced error whose claim stood, as far as the pot allows."""
    audit = board.audits[key.place]
    winners = betting.winners
    share = jackpot_share(audit.jackpot, len(winners)) if winners else 0
    spare = balances.free(ctx.state, treasury.POT) - balances.existential_deposit(ctx.state)
    share = min(share, spare // max(len(winners), 1))
    for winner in winners:
        balances.pay(ctx, treasury.POT, winner, share)
        caps.on_earned(ctx.state, winner, share)
    ROUNDS.delete(ctx.state, key)
    ctx.deposit(WitnessStood(task=key.task, verifier=audit.verifier, winners=winners, share=share))


def _refute(
    ctx: Context, key: RoundKey, loss_key: LossKey, betting: Round, task: tasks.Task, board: Board
) -> tuple[tasks.Task, Board]:
    """Slash a verifier's whole stake, reward those who refuted it, refund unrevealed bets, and replace it."""
    audit = board.audits[key.place]
    loss = LOSSES.get(ctx.state, loss_key)
    by_silence = loss is None or is_forfeit(loss)
    missed = MISSED_MOVE if betting.exposed else "withheld its witness"
    reason = missed if by_silence else "its witness is false"
    challengers = tuple(bet.account for bet in betting.sealed) if loss is None else loss.winners
    for bet in betting.sealed:
        balances.release(ctx, bet.account, bond_reason(key), bet.bond)
    task, board, split = slash_verifier(ctx, task, board, key.place, challengers, by_silence)
    if loss is not None:
        LOSSES.put(ctx.state, loss_key, replace(loss, share=split.share))
    ROUNDS.delete(ctx.state, key)
    ctx.deposit(
        WitnessRefuted(
            task=key.task,
            verifier=audit.verifier,
            reason=reason,
            slashed=split.taken,
            challengers=challengers,
            share=split.share,
        )
    )
    return replace_verifier(ctx, key.task, task, board, key.place, parts=0, reason=reason)


@PALLET.on_upgrade(2)
def end_windows_again(state: State) -> None:
    """Move boards from ``revealing`` back to the end of their window, so that this runtime's deadlines apply to them.

    Each such board is scheduled, or has a dispute about a witness.
    """
    now = system.CLOCK.get(state)
    scheduled = {item.task for _, item in proofs.REVELATIONS.pending(state)}
    for task_id in sorted(scheduled | set(disputes.LINES.keys(state))):
        board = proofs.AUDITS.get(state, task_id)
        if board is not None and board.phase == REVEALING:
            proofs.AUDITS.put(state, task_id, replace(board, phase=WINDOW, window=now))
            proofs.APPOINTMENTS.schedule(
                state, now, proofs.Appointment(task=task_id, attempt=board.attempt, place=0, status=WINDOW)
            )


@PALLET.on_upgrade(8)
def add_week_to_bets(state: State) -> None:
    """Restart the time of the boards that wait for a forcing secret or a bet. Each such board is scheduled."""
    network = system.parameters(state)
    now = system.CLOCK.get(state)
    end = now + EXPOSE.blocks(network) + OPEN_BET.blocks(network)
    for task_id in sorted({item.task for _, item in proofs.REVELATIONS.pending(state)}):
        board = proofs.AUDITS.get(state, task_id)
        if board is not None and board.phase == REVEALING and board.window > now:
            proofs.AUDITS.put(state, task_id, replace(board, begun=now, window=end))
            check = proofs.Appointment(task=task_id, attempt=board.attempt, place=len(board.audits), status=REVEALING)
            proofs.REVELATIONS.schedule(state, end, check)


def _refund_bets(ctx: Context, task_id: bytes, attempt: int, places: Iterable[int]) -> None:
    """Refund whistleblowers' bonds for the witnesses of these audits, whose bets will never be decided."""
    for index in places:
        key = RoundKey(task=task_id, attempt=attempt, place=index)
        betting = ROUNDS.get(ctx.state, key)
        if betting is None:
            continue
        ctx.consume(CALLS["jackpot.clear"])
        for bet in betting.sealed:
            balances.release(ctx, bet.account, bond_reason(key), bet.bond)
        ROUNDS.delete(ctx.state, key)


def on_witness_decided(ctx: Context, dispute: Dispute, verdict: Verdict) -> None:
    """Handle the end of a dispute about a witness. Winners share once all witnesses of the board are decided."""
    if dispute.part == END:
        on_pass_decided(ctx, dispute, verdict)
        return
    _, _, board = proofs.require_board(ctx.state, dispute.task)
    index = proofs.find_audit(board, dispute.defender)
    assert index is not None
    key = RoundKey(task=dispute.task, attempt=dispute.attempt, place=index)
    betting = ROUNDS.get(ctx.state, key)
    assert betting is not None
    ROUNDS.put(ctx.state, key, replace(betting, disputes=betting.disputes - 1))
    if verdict.winner is Party.CHALLENGER:
        loss_key = LossKey(task=dispute.task, attempt=dispute.attempt, loser=dispute.defender)
        by_silence = verdict.reason is Reason.SILENCE
        record_loss(ctx.state, loss_key, dispute.challenger, dispute.segment, by_silence)
    schedule_jackpot_check(ctx, dispute.task, board, ctx.clock)


disputes.OWNERS[disputes.WITNESS] = on_witness_decided
