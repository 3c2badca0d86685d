"""What follows once all disputes about a proof have ended: losers are slashed, and winners are paid.

Start at `conclude`. A solver that lost a dispute as defender loses its whole stake (`tasks.accounting.slash_worker`).
At most half goes to challengers. The rest pays the attempt's audits, so that the escrow still covers the next attempt,
then the jackpot pool (the *pot*), the submitter and the treasury. A verifier whose own report, witness or pass was
refuted loses its whole stake too. The pallet's docstring says what else counts as a loss of the solver.
A stake that is lost by silence alone (`is_forfeit`) repays the audits, and rewards neither challengers nor submitter.

A solver can lose a dispute about a true segment on purpose, so its loss proves nothing about verifiers that passed the
segment. Unless they lose a dispute of their own (`jackpot.passes`), their audits are *voided* and repaid.

A loss without a winner or a conceded segment voids the proof and slashes nobody: it is not the solver's fault, or
cannot be shown to be.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import tasks, treasury, workers
from solvent.runtime.pallets.proofs.board import (
    BETTORS,
    awaits_verifier,
    close,
    end_window,
    find_audit,
    is_fully_audited,
    is_live,
    is_quiet,
    list_passes,
    replace_verifier,
    require_board,
    require_segments,
    schedule_conclusion,
    with_audit,
)
from solvent.runtime.pallets.proofs.debts import debt_of
from solvent.runtime.pallets.proofs.events import ProofVoided, VerifierRefuted
from solvent.runtime.pallets.proofs.lost_disputes import EMPTY_LOSS, LOSSES, MAXIMUM_WINNERS, Loss, LossKey, is_forfeit
from solvent.runtime.pallets.proofs.rewards import pot_due
from solvent.runtime.pallets.proofs.search import is_unstaked
from solvent.runtime.pallets.proofs.storage import (
    AUDITS,
    HEARING,
    PALLET,
    PROOFS,
    REPLACED,
    RESULTS,
    REVEALING,
    VOID,
    VOIDED,
    Audit,
    Board,
    Result,
)
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.accounting import SlashSplit
from solvent.runtime.pallets.tasks.duties import MISSED_MOVE, TRAIN
from solvent.runtime.pallets.workers import presence
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

REFUTED = "proof refuted"
NOT_DEFENDED = "proof not defended"
NOT_DELIVERED = "model not delivered"
"""With the two above, why an attempt has ended with a void proof. Only the first says that the proof was wrong."""


def conclude(ctx: Context, name: bytes, board: Board) -> None:
    """Take the next step for a board without open disputes: the first of these that applies.

    1. If a verifier has lost, slash and replace it, and schedule this function again.
    2. If the phase is `HEARING` and the solver has not lost, settle the task, or first decide its bets (`end_window`).
    3. If the solver has lost, and no verifier may still object, void the proof.
    """
    if not is_live(board) or not is_quiet(board) or board.phase == REVEALING:
        return
    ctx.consume(CALLS["proofs.ending"])
    task, proof, board = require_board(ctx.state, name)
    for index, audit in enumerate(board.audits):
        key = LossKey(task=name, attempt=board.attempt, loser=audit.verifier)
        loss = LOSSES.get(ctx.state, key)
        if loss is not None and audit.status != REPLACED:
            board = _refute_verifier(ctx, key, loss, task, board, index)
            schedule_conclusion(ctx, name, board)
            return
    key = LossKey(task=name, attempt=board.attempt, loser=task.solver)
    loss = LOSSES.get(ctx.state, key)
    if loss is None and board.phase == HEARING:
        end_window(ctx, name, task, proof, board)
    elif loss is not None and not awaits_verifier(board):
        _void_proof(ctx, key, loss, task, board)


def _refute_verifier(ctx: Context, key: LossKey, loss: Loss, task: Task, board: Board, index: int) -> Board:
    """Slash and replace a verifier whose report or pass was refuted."""
    # Those who bet on its witness win too. Otherwise its accomplice could take their reward by a sham dispute.
    bettors = (bettor for list_bettors in BETTORS for bettor in list_bettors(ctx.state, key.task, board, index))
    winners = tuple(dict.fromkeys((*loss.winners, *bettors)))
    loss = replace(loss, winners=winners[:MAXIMUM_WINNERS])
    task, board, split = slash_verifier(ctx, task, board, index, loss.winners, is_forfeit(loss))
    LOSSES.put(ctx.state, key, replace(loss, share=split.share))
    ctx.deposit(
        VerifierRefuted(
            task=key.task, verifier=key.loser, challengers=loss.winners, share=split.share, slashed=split.taken
        )
    )
    # Nobody can hide a bad segment by losing a dispute about it.
    board = require_segments(board, (*loss.refuted, *loss.conceded))
    refutation = "its report is false" if task.spec.mode == tasks.TOLERANT else "passed a false segment"
    reason = MISSED_MOVE if is_forfeit(loss) else refutation
    fault = debt_of(ctx.state, key.task, key.loser).fault
    _, board = replace_verifier(ctx, key.task, task, board, index, parts=0, reason=fault or reason)
    return board


def slash_verifier(
    ctx: Context, task: Task, board: Board, place: int, winners: Sequence[bytes], by_silence: bool = False
) -> tuple[Task, Board, SlashSplit]:
    """Take a refuted verifier's stake. If that pays what the pot is due, the next audit can have a jackpot again."""
    audit = board.audits[place]
    due = pot_due(ctx.state, task, (audit,))
    task, split = tasks.slash_worker(ctx, task, audit.verifier, winners, pot=due, by_silence=by_silence)
    left_after_winners = split.taken - split.share * len(winners)
    if 0 < due <= left_after_winners:
        board = with_audit(board, place, replace(audit, jackpot=0))
    return task, board, split


def _void_proof(ctx: Context, key: LossKey, loss: Loss, task: Task, board: Board) -> None:
    """Void a doomed proof. If the solver is at fault, slash it, and pay winners, audits and the pot from its stake."""
    due_to_pot = pot_due(ctx.state, task, board.audits)
    with_verdict = (audit for audit in board.audits if audit.status != REPLACED and audit.segments)
    audit_fees = [(audit.verifier, audit.gas * task.spec.price_limit) for audit in with_verdict]
    if is_unstaked(ctx.state, key.task):
        task, split = _pay_from_escrow(ctx, task, audit_fees, due_to_pot)
    elif loss.winners or loss.conceded:
        task, split = tasks.slash_worker(
            ctx, task, key.loser, loss.winners, audit_fees, pot=due_to_pot, by_silence=is_forfeit(loss)
        )
        LOSSES.put(ctx.state, key, replace(loss, share=split.share))
    else:
        if tasks.is_model_withheld(ctx.state, key.task):
            task, _ = tasks.fine_worker(ctx, task, key.loser, TRAIN.parts(workers.parameters(ctx.state)))
        # Without a slash, the escrow pays the pot.
        task = tasks.pay(ctx, task, treasury.POT, tasks.PaymentRole.JACKPOT, due_to_pot)
        split = SlashSplit(taken=0, share=0, repaid=0, to_treasury=0)
    ctx.deposit(
        ProofVoided(
            task=key.task,
            solver=key.loser,
            challengers=loss.winners,
            share=split.share,
            slashed=split.taken,
            audits_repaid=split.repaid,
            to_treasury=split.to_treasury,
        )
    )
    lost_segments = (*loss.refuted, *loss.conceded)
    audits = (replace(audit, status=VOIDED) if contradicts(audit, lost_segments) else audit for audit in board.audits)
    _end_attempt(ctx, key.task, task, replace(board, audits=tuple(audits)), loss.winners)


def _pay_from_escrow(
    ctx: Context, task: Task, audit_fees: Sequence[tuple[bytes, int]], due_to_pot: int
) -> tuple[Task, SlashSplit]:
    """Pay the audits and the pot of a void proof whose solver has no stake left to slash (`overdue`)."""
    escrow = task.escrow
    for verifier, fee in audit_fees:
        task = tasks.pay(ctx, task, verifier, tasks.PaymentRole.AUDIT_REPAID, min(fee, task.escrow))
    split = SlashSplit(taken=0, share=0, repaid=escrow - task.escrow, to_treasury=0)
    return tasks.pay(ctx, task, treasury.POT, tasks.PaymentRole.JACKPOT, min(due_to_pot, task.escrow)), split


def contradicts(audit: Audit, segments: Collection[int]) -> bool:
    """Return whether an audit's verdict passed one of these segments.

    One failure decides an audit, so a failing verdict says nothing about its other segments.
    """
    is_pass = audit.status != REPLACED and not audit.failed
    return is_pass and any(segment in segments for segment in audit.segments)


def _end_attempt(ctx: Context, task_id: bytes, task: Task, board: Board, challengers: Sequence[bytes]) -> None:
    """Close a void board and drop its solver. Its verifiers and winning challengers may not solve the task either.

    A solver that was only away when its model was due has used the attempt, but may be drawn again.
    """
    key = LossKey(task=task_id, attempt=board.attempt, loser=task.solver)
    loss = LOSSES.get(ctx.state, key)
    is_only_late = tasks.is_model_withheld(ctx.state, task_id) and loss == EMPTY_LOSS
    is_undefended = loss is not None and (loss == EMPTY_LOSS or is_forfeit(loss))
    reason = NOT_DELIVERED if is_only_late else NOT_DEFENDED if is_undefended else REFUTED
    is_away = is_only_late and presence.is_absent(ctx.state, task.solver, workers.SOLVER)
    close(ctx, task_id, board, VOID)
    reviewers = [*(audit.verifier for audit in board.audits), *challengers]
    new_reviewers = [account for account in dict.fromkeys(reviewers) if account not in task.reviewers]
    task = replace(task, reviewers=(*task.reviewers, *new_reviewers))
    if is_unstaked(ctx.state, task_id):  # the escrow no longer covers an attempt
        tasks.fail(ctx, task, f"{reason} after the solver's stake was unlocked")
    elif is_away and task.attempt < workers.parameters(ctx.state).maximum_attempts:
        LOSSES.delete(ctx.state, key)  # `prune_proof` finds only those of excluded solvers
        tasks.pass_over(ctx, task, task.solver, tasks.enter_pool, reason, accepted=True)
    else:
        tasks.drop_solver(ctx, task, reason)


def prune_proof(state: State, name: bytes, task: Task) -> None:
    """Prune the proofs of a task. A settled one keeps the location of its model."""
    proof = PROOFS.get(state, name)
    board = AUDITS.get(state, name)
    audits = board.audits if board else ()
    if proof is not None and board is not None and task.status == tasks.TaskStatus.SETTLED:
        audited = is_fully_audited(task.spec, tasks.options_of(state, name), list_passes(board))
        RESULTS.put(state, name, Result(manifest=proof.manifest, audited=audited))
    accounts = (task.solver, *task.excluded, *task.reviewers, *(audit.verifier for audit in audits))
    for account in dict.fromkeys(accounts):
        if not account:  # the task has no solver
            continue
        for attempt in range(workers.parameters(state).maximum_attempts + 1):
            LOSSES.delete(state, LossKey(task=name, attempt=attempt, loser=account))
    PROOFS.delete(state, name)
    AUDITS.delete(state, name)


tasks.PRUNERS.append(prune_proof)


@PALLET.check
def check_losses(state: State) -> None:
    """Check that nobody was paid for a loss whose loser still has its lock."""
    for key, loss in LOSSES.items(state):
        board = AUDITS.get(state, key.task)
        index = None if board is None else find_audit(board, key.loser)
        is_over = board is None or (index is not None and board.audits[index].status == REPLACED)
        # Before there is a proof, verifiers lose disputes about the task's profile.
        is_open = board is not None and board.attempt == key.attempt and is_live(board) and not is_over
        if len(loss.winners) > MAXIMUM_WINNERS or (is_open and loss.share):
            raise InvariantBroken(f"{key} has {loss}")
