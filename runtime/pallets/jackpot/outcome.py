"""The outcome of bets on witnesses: slashes, jackpots, and the proof's next phase."""

from __future__ import annotations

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
from solvent.runtime.pallets.proofs.board import end_window, open_window, put_audit, replace_verifier, tell_jackpot
from solvent.runtime.pallets.proofs.lost_disputes import convict
from solvent.runtime.pallets.proofs.rewards import jackpot_share
from solvent.runtime.pallets.proofs.storage import PROOFS, REVEALING, WINDOW, Board
from solvent.runtime.pallets.proofs.verdicts import slash_verifier
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


@PALLET.on_initialize
def process_rounds(ctx: Context) -> None:
    """Conclude the scheduled boards whose bets are decided, and refund the bets on proofs that have ended."""
    market = workers.parameters(ctx.state)
    for item in proofs.REVELATIONS.drain(ctx, market.deadlines_per_block, market.deadline_weight):
        ctx.consume(CALLS["jackpot.look"])
        board = proofs.AUDITS.get(ctx.state, item.task)
        if board is None or board.attempt != item.attempt or not proofs.is_live(board):
            _clear(ctx, item.task, item.attempt, audits=item.place)
        elif board.phase == REVEALING and _is_decided(ctx, item.task, board):
            ctx.consume(CALLS["jackpot.deadline"] + CALLS["jackpot.deadline.audit"] * len(unproven(board)))
            _conclude(ctx, item.task, board)


def _is_decided(ctx: Context, name: bytes, board: Board) -> bool:
    """Return whether everybody has revealed or missed the deadline, and no dispute is open."""
    over = ctx.clock >= board.window
    for place in unproven(board):
        found = ROUNDS.get(ctx.state, RoundKey(task=name, attempt=board.attempt, place=place)) or EMPTY
        if found.disputes:
            return False
        if not over and (not found.exposed or found.sealed):
            return False
    return True


def _conclude(ctx: Context, name: bytes, board: Board) -> None:
    """Slash and replace verifiers that withheld or were refuted, and pay for the witnesses that stood.

    Then open another window after a forced error, or draw replacements for missing verifiers, or settle.
    """
    task = tasks.require_task(ctx.state, name)
    attempt = board.attempt
    again = False
    for place in unproven(board):
        key = RoundKey(task=name, attempt=attempt, place=place)
        found = ROUNDS.get(ctx.state, key) or EMPTY
        case = LossKey(task=name, attempt=attempt, loser=board.audits[place].verifier)
        if not found.exposed or LOSSES.contains(ctx.state, case):
            task, board = _refute(ctx, key, case, found, task, board)
            continue
        for bet in found.sealed:
            forfeit_bet(ctx, key, bet, board.audits[place], task.spec.price_limit)
        found = replace(found, sealed=())
        if found.forced:
            # The witness that it stands by has only now become known: it needs a window of its own.
            ROUNDS.put(ctx.state, key, replace(found, forced=False))
            again = True
            continue
        _pay_winners(ctx, key, found, board)
        board = put_audit(ctx, name, board, place, replace(board.audits[place], proven=True))
    # Replacing a verifier has started a search, after which another window opens.
    if board.phase != REVEALING:
        return
    if again:
        open_window(ctx, name, task, board)
        return
    proof = PROOFS.get(ctx.state, name)
    assert proof is not None
    end_window(ctx, name, task, proof, board)


def _pay_winners(ctx: Context, key: RoundKey, found: Round, board: Board) -> None:
    """Pay the bettors that found a forced error whose claim stood, as far as the pot allows."""
    audit = board.audits[key.place]
    winners = found.winners
    share = jackpot_share(audit.jackpot, len(winners)) if winners else 0
    spare = balances.free(ctx.state, treasury.POT) - balances.existential_deposit(ctx.state)
    share = min(share, spare // max(len(winners), 1))
    for winner in winners:
        balances.pay(ctx, treasury.POT, winner, share)
        caps.on_earned(ctx.state, winner, share)
    ROUNDS.delete(ctx.state, key)
    ctx.deposit(WitnessStood(task=key.task, verifier=audit.verifier, winners=winners, share=share))


def _refute(
    ctx: Context, key: RoundKey, case: LossKey, found: Round, task: tasks.Task, board: Board
) -> tuple[tasks.Task, Board]:
    """Slash a verifier's whole stake, reward the challengers, refund unrevealed bets, and replace the verifier."""
    audit = board.audits[key.place]
    reason = "withheld its witness" if not found.exposed else "its witness is false"
    loss = LOSSES.get(ctx.state, case)
    challengers = tuple(one.account for one in found.sealed) if loss is None else loss.winners
    for one in found.sealed:
        balances.release(ctx, one.account, bond_reason(key), one.bond)
    task, board, spoils = slash_verifier(ctx, task, board, key.place, challengers)
    if loss is not None:
        LOSSES.put(ctx.state, case, replace(loss, share=spoils.share))
    ROUNDS.delete(ctx.state, key)
    ctx.deposit(
        WitnessRefuted(
            task=key.task,
            verifier=audit.verifier,
            reason=reason,
            slashed=spoils.taken,
            challengers=challengers,
            share=spoils.share,
        )
    )
    return replace_verifier(ctx, key.task, task, board, key.place, parts=0, reason=reason)


@PALLET.on_upgrade(2)
def end_windows_again(state: State) -> None:
    """Move boards from ``revealing`` back to the end of their window, so that this runtime's deadlines apply to them.

    Each such board is scheduled, or has a dispute about a witness.
    """
    now = system.CLOCK.get(state)
    looked_at = {item.task for _, item in proofs.REVELATIONS.pending(state)}
    for name in sorted(looked_at | set(disputes.LINES.keys(state))):
        board = proofs.AUDITS.get(state, name)
        if board is not None and board.phase == REVEALING:
            proofs.AUDITS.put(state, name, replace(board, phase=WINDOW, window=now))
            proofs.APPOINTMENTS.schedule(
                state, now, proofs.Appointment(task=name, attempt=board.attempt, place=0, status=WINDOW)
            )


def _clear(ctx: Context, name: bytes, attempt: int, audits: int) -> None:
    """Refund whistleblowers' bonds for the witnesses of a proof that is void or settled."""
    for place in range(audits):
        key = RoundKey(task=name, attempt=attempt, place=place)
        found = ROUNDS.get(ctx.state, key)
        if found is None:
            continue
        ctx.consume(CALLS["jackpot.clear"])
        for one in found.sealed:
            balances.release(ctx, one.account, bond_reason(key), one.bond)
        ROUNDS.delete(ctx.state, key)


def on_witness_decided(ctx: Context, dispute: Dispute, verdict: Verdict) -> None:
    """Handle the end of a dispute about a witness. Winners share once all witnesses of the board are decided."""
    if dispute.part == END:
        on_pass_decided(ctx, dispute, verdict)
        return
    _, _, board = proofs.require_board(ctx.state, dispute.task)
    place = proofs.find_audit(board, dispute.defender)
    assert place is not None
    key = RoundKey(task=dispute.task, attempt=dispute.attempt, place=place)
    found = ROUNDS.get(ctx.state, key)
    assert found is not None
    ROUNDS.put(ctx.state, key, replace(found, disputes=found.disputes - 1))
    if verdict.winner is Party.CHALLENGER:
        case = LossKey(task=dispute.task, attempt=dispute.attempt, loser=dispute.defender)
        by_silence = verdict.reason is Reason.SILENCE
        convict(ctx.state, case, dispute.challenger, dispute.segment, by_silence)
    tell_jackpot(ctx, dispute.task, board, ctx.clock)


disputes.OWNERS[disputes.WITNESS] = on_witness_decided
