"""How disputes with the solver change a board. The disputes pallet calls these functions.

A challenger commits while the window is open, and reveals the segment in the *hearing*, when nobody can commit any
more. So nobody can copy a challenge, and an accomplice cannot shut others out by being first: all winners share
(`lost_disputes`). Verifiers need no commitment, since their verdicts precede the window. Nor does the submitter before
the window, which never opens while verifiers are missing.

Once its solver has lost a dispute, a proof is *doomed* (`doom`): it takes no new verifiers, commitments or demands, and
is voided when the open disputes and replays have ended (`verdicts`).
"""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.proofs.board import (
    advance,
    begin_hearing,
    find_audit,
    is_doomed,
    put_audit,
    refresh_status,
    replace_verifier,
    require_board,
    schedule_conclusion,
    with_audit,
)
from solvent.runtime.pallets.proofs.events import ClaimDisputed, ClaimRefuted, DisputeClosed
from solvent.runtime.pallets.proofs.lost_disputes import EMPTY_LOSS, LOSSES, LossKey, record_loss
from solvent.runtime.pallets.proofs.storage import (
    AUDITS,
    AUDITS_RUN,
    CONFIRMED,
    DISPUTES,
    DISPUTING,
    FAILED,
    HEARING,
    MAY_OBJECT,
    SEARCHING,
    WINDOW,
    AlreadyDisputed,
    Board,
    CommitFirst,
    DisputeKey,
    NoExactClaim,
    NotHeardYet,
    Proof,
    RoleConflict,
    UnknownSegment,
    WindowClosed,
)
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.duties import MISSED_MOVE
from solvent.runtime.vm.job import Claim


def on_commitment(ctx: Context, name: bytes, challenger: bytes) -> tuple[Task, Board]:
    """Count a new commitment to a challenge, which keeps the task from settling.

    Raises `NoProof`, `WindowClosed`, or `RoleConflict` for the task's solvers and the verifiers of an exact proof. The
    submitter challenges as anybody else does.
    """
    task, _, board = require_board(ctx.state, name)
    if board.phase != WINDOW or ctx.clock >= board.window:
        raise WindowClosed(f"the proof is {board.phase}; its window ends at block {board.window}, now is {ctx.clock}")
    # Verifiers of a tolerant task may challenge: their reports do not cover magnitudes, and they have the states.
    is_verifier = task.spec.mode == tasks.EXACT and find_audit(board, challenger) is not None
    if is_verifier or challenger in (task.solver, *task.excluded):
        raise RoleConflict("solvers and verifiers of a task cannot challenge it")
    board = replace(board, commitments=board.commitments + 1)
    AUDITS.put(ctx.state, name, board)
    return task, board


def require_hearing(ctx: Context, name: bytes) -> None:
    """Raise `NotHeardYet` while somebody could still copy a revealed challenge, even on a fork."""
    _, _, board = require_board(ctx.state, name)
    if not _is_hearing_final(ctx, board):
        raise NotHeardYet(f"the proof is {board.phase} since or until {board.window}, it is {ctx.clock}")


def hearing_opens(ctx: Context, name: bytes) -> int:
    """Return the earliest clock height, as known now, at which commitments can be revealed; 0 if they can be now."""
    _, _, board = require_board(ctx.state, name)
    return 0 if _is_hearing_final(ctx, board) else max(board.window, ctx.clock + 1)


def _is_hearing_final(ctx: Context, board: Board) -> bool:
    """Return whether a board is in its hearing, and the clock has reached the block that began it."""
    return board.phase == HEARING and ctx.clock >= board.window


def on_commitment_ended(ctx: Context, name: bytes) -> None:
    """Stop counting a commitment that was revealed or has expired."""
    _, _, board = require_board(ctx.state, name)
    board = replace(board, commitments=board.commitments - 1)
    AUDITS.put(ctx.state, name, board)
    schedule_conclusion(ctx, name, board)


def on_dispute_opened(
    ctx: Context, task: bytes, segment: int, challenger: bytes, committed: bool = False, is_magnitude: bool = False
) -> Claim:
    """Count a dispute about a segment, audited or not, and return the solver's claim about it.

    :param committed: Whether the challenger has revealed a commitment. If not, it must be a verifier that failed the
        segment, or the submitter before the window, or this raises `CommitFirst` or `RoleConflict`.
    :param is_magnitude: Whether the dispute is about how far the segment moved the state, not about its end state.

    Also raises `NoProof`, `UnknownSegment`, `NoExactClaim` or `AlreadyDisputed`.
    """
    task_record, proof, board = require_board(ctx.state, task)
    first = tasks.first_segment(task_record.spec)
    if not first <= segment < len(proof.checkpoints):
        raise UnknownSegment(f"segment {segment}; the task has those from {first} to {len(proof.checkpoints) - 1}")
    if segment and task_record.spec.mode == tasks.TOLERANT and not is_magnitude:
        raise NoExactClaim(f"segment {segment} of a tolerant task; its solver claims the initialisation exactly")
    key = DisputeKey(task=task, segment=segment, challenger=challenger, is_demand=False)
    if DISPUTES.contains(ctx.state, key):
        raise AlreadyDisputed(f"segment {segment} of task {task.hex()}")
    if not committed and not _may_submitter_dispute(ctx, task, task_record, board, challenger):
        board = _mark_disputing(ctx, task, board, segment, challenger)
    DISPUTES.put(ctx.state, key, board.attempt)
    board = replace(board, disputes=board.disputes + 1)
    AUDITS.put(ctx.state, task, board)
    ctx.deposit(ClaimDisputed(task=task, segment=segment, challenger=challenger, disputes=board.disputes))
    refresh_status(ctx, task_record, board)
    return tasks.claim_of(task_record.spec, proof.checkpoints, segment)


def _may_submitter_dispute(ctx: Context, task_id: bytes, task: Task, board: Board, challenger: bytes) -> bool:
    """Return whether a challenger is the submitter, and may dispute without a commitment: the window has yet to open.

    One that audits its own task, and has failed a segment, disputes as a verifier.
    """
    index = find_audit(board, challenger)
    if challenger != task.submitter or (index is not None and board.audits[index].status in (FAILED, DISPUTING)):
        return False
    return board.phase in (SEARCHING, AUDITS_RUN) and not is_doomed(ctx.state, task_id, task)


def _mark_disputing(ctx: Context, task_id: bytes, board: Board, segment: int, verifier: bytes) -> Board:
    """Mark the audit of a verifier that disputes a segment it failed. The dispute's clocks replace its deadline."""
    index = find_audit(board, verifier)
    if index is None:
        raise CommitFirst("commit to the challenge, and reveal it when the window has ended")
    audit = board.audits[index]
    if audit.status not in (FAILED, DISPUTING) or segment not in audit.failed:
        raise RoleConflict(f"this verifier's audit is {audit.status} and did not fail segment {segment}")
    return put_audit(ctx, task_id, board, index, replace(audit, status=DISPUTING, deadline=0))


def on_challenger_won(
    ctx: Context, name: bytes, segment: int, challenger: bytes, by_silence: bool, is_magnitude: bool = False
) -> None:
    """Doom the proof of a solver that lost a dispute about a segment. ``by_silence`` means that it timed out."""
    _close_and_doom(
        ctx, DisputeKey(task=name, segment=segment, challenger=challenger, is_demand=False), by_silence, is_magnitude
    )


def on_state_withheld(ctx: Context, name: bytes, segment: int, demander: bytes) -> None:
    """Doom the proof of a solver that did not deliver the demanded start state of a segment."""
    _close_and_doom(
        ctx,
        DisputeKey(task=name, segment=segment, challenger=demander, is_demand=True),
        by_silence=True,
        is_magnitude=False,
    )


def require_rejector(ctx: Context, name: bytes, reader: bytes) -> tuple[Task, Board]:
    """Return a task and its board if this reader may reject an encrypted state now.

    Raises `WindowClosed`, or `RoleConflict` for the task's solvers.
    """
    task, _, board = require_board(ctx.state, name)
    if board.phase not in (SEARCHING, AUDITS_RUN, WINDOW) or is_doomed(ctx.state, name, task):
        raise WindowClosed(f"the proof is {board.phase} or refuted")
    if reader in (task.solver, *task.excluded):
        raise RoleConflict("solvers of a task cannot reject its states")
    return task, board


def on_state_rejected(ctx: Context, name: bytes, segment: int, reader: bytes) -> None:
    """Doom the proof of a solver that placed a wrong encrypted state, as a reader of the private task has shown."""
    task, board = require_rejector(ctx, name, reader)
    doom(ctx, name, task, board, segment, reader, by_silence=False)


def _close_and_doom(ctx: Context, key: DisputeKey, by_silence: bool, is_magnitude: bool) -> None:
    """Stop counting a dispute or demand that the solver lost, and doom its proof."""
    DISPUTES.delete(ctx.state, key)
    task, _, board = require_board(ctx.state, key.task)
    board = replace(board, disputes=board.disputes - 1)
    doom(ctx, key.task, task, board, key.segment, key.challenger, by_silence, is_magnitude)


def doom(  # noqa: PLR0913 - a released signature cannot change
    ctx: Context,
    name: bytes,
    task: Task,
    board: Board,
    segment: int,
    challenger: bytes,
    by_silence: bool,
    is_magnitude: bool = False,
    is_spared: bool = False,
) -> None:
    """Record the solver's loss to ``challenger``, and end the proof's search or challenge window.

    Nobody is slashed here: open disputes and replays go on, and `verdicts.conclude` follows the last of them.

    :param by_silence: Whether the segment counts as conceded, not refuted. Besides a timeout, that covers a withheld
        state and an accusation that stands.
    :param is_magnitude: Whether it lost over a magnitude, which contradicts no verifier's verdict.
    :param is_spared: Whether this loss only voids the proof, with no winner and no slash.
    """
    key = LossKey(task=name, attempt=board.attempt, loser=task.solver)
    if is_spared:
        LOSSES.put(ctx.state, key, LOSSES.get(ctx.state, key) or EMPTY_LOSS)
    else:
        record_loss(ctx.state, key, challenger, None if is_magnitude and not by_silence else segment, by_silence)
    index = find_audit(board, challenger)
    if index is not None and board.audits[index].status in MAY_OBJECT:
        board = with_audit(board, index, replace(board.audits[index], status=CONFIRMED, deadline=0))
    if board.phase == SEARCHING:
        board = replace(board, phase=AUDITS_RUN)
    AUDITS.put(ctx.state, name, board)
    ctx.deposit(ClaimRefuted(task=name, segment=segment, challenger=challenger, disputes=board.disputes))
    if board.phase == WINDOW:
        board = begin_hearing(ctx, name, board)
    refresh_status(ctx, task, board)
    schedule_conclusion(ctx, name, board)


def on_challenger_lost(ctx: Context, name: bytes, segment: int, challenger: bytes, by_silence: bool = False) -> None:
    """Close a dispute that the solver won. Others may still dispute the segment.

    If the challenger is a verifier that failed the segment, it loses its whole stake at once and is replaced. Its
    successor must audit that segment.
    """
    task, board = _close_dispute(ctx, DisputeKey(task=name, segment=segment, challenger=challenger, is_demand=False))
    index = find_audit(board, challenger)
    if index is not None and board.audits[index].status == DISPUTING and segment in board.audits[index].failed:
        task, _ = tasks.slash_worker(ctx, task, challenger, winners=(), by_silence=by_silence)
        reason = MISSED_MOVE if by_silence else "failed a segment that stands"
        task, board = replace_verifier(ctx, name, task, board, index, parts=0, reason=reason)
    _resume(ctx, name, task, board)


def on_state_delivered(ctx: Context, name: bytes, segment: int, demander: bytes) -> None:
    """Close a demand that does the solver no harm: its state was placed, or a verifier owed it."""
    task, board = _close_dispute(ctx, DisputeKey(task=name, segment=segment, challenger=demander, is_demand=True))
    _resume(ctx, name, task, board)


def _close_dispute(ctx: Context, key: DisputeKey) -> tuple[Task, Board]:
    """Stop counting a dispute or demand that did the proof no harm."""
    DISPUTES.delete(ctx.state, key)
    task, _, board = require_board(ctx.state, key.task)
    board = replace(board, disputes=board.disputes - 1)
    AUDITS.put(ctx.state, key.task, board)
    ctx.deposit(DisputeClosed(task=key.task, segment=key.segment, challenger=key.challenger, disputes=board.disputes))
    return task, board


def _resume(ctx: Context, task_id: bytes, task: Task, board: Board) -> None:
    """Let a proof take the next step that a dispute or demand may have held up."""
    task = refresh_status(ctx, task, board)
    schedule_conclusion(ctx, task_id, board)
    advance(ctx, task_id, task, board)


def segment_claim(spec: tasks.TaskSpec, proof: Proof, segment: int) -> Claim:
    """Return what a proof says about a segment: k = 0 is the initialisation, k >= 1 training up to checkpoint k."""
    return tasks.claim_of(spec, proof.checkpoints, segment)
