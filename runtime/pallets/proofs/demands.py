"""Demands for a withheld state, as the proofs pallet tracks them.

A state is named by the segment that starts from it. The final state, which the submitter and tolerant audits need, is
named by one more than the last segment.

An open demand counts as a dispute about the segment: the task cannot settle, and the challenge window is paused. If its
debtor (`debts`) fails it, a solver's proof is void, and a verifier is replaced. Placed states stay with their
holders until the proof ends.
"""

from __future__ import annotations

from typing import NamedTuple

from solvent.runtime.codec import U63, AccountId, Hash, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.proofs import debts
from solvent.runtime.pallets.proofs.board import (
    AWAITED,
    Awaited,
    begin_hearing,
    find_audit,
    is_doomed,
    move_window,
    put_audit,
    refresh_status,
    require_board,
    schedule_conclusion,
    shortest_window,
)
from solvent.runtime.pallets.proofs.challenges import on_state_withheld
from solvent.runtime.pallets.proofs.draw import audit_segments, draw_commitment
from solvent.runtime.pallets.proofs.events import ClaimDisputed
from solvent.runtime.pallets.proofs.lost_disputes import EMPTY_LOSS, LOSSES, LossKey, record_loss
from solvent.runtime.pallets.proofs.shares import sample_of
from solvent.runtime.pallets.proofs.storage import (
    AUDITS,
    AUDITS_RUN,
    DELIVERIES,
    DISPUTES,
    OPENED,
    PALLET,
    PASSED,
    PLACED_STATES,
    SEARCHING,
    WINDOW,
    AlreadyDisputed,
    Board,
    DisputeKey,
    NotOwed,
    RoleConflict,
    UnknownSegment,
    WindowClosed,
    WrongSecret,
)
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.required_version import is_kept_by_verifiers
from solvent.runtime.parameters import day_blocks
from solvent.runtime.state import Map, State

BACKLOG: Map[bytes, int] = PALLET.map("backlog", AccountId, U63)
"""Debtor -> the blocks that its open demands take to deliver."""


def list_audited_states(spec: tasks.TaskSpec, board: Board, of_samples: bool = False) -> list[int]:
    """Return the states that anybody may demand without a bond in the challenge window.

    They are those that the passed audits needed.

    :param of_samples: Whether verifiers owe the states. Only those of their samples are free then.
    """
    if board.phase != WINDOW:
        return []
    passed = [audit for audit in board.audits if audit.status == PASSED]
    checked = (sample_of(spec, audit.segments, audit.decider) if of_samples else audit.segments for audit in passed)
    segments = {segment for of_audit in checked for segment in of_audit}
    states = segments - {0}  # the initialisation starts from no checkpoint
    if spec.mode == tasks.TOLERANT:  # its audits also read the state in which a segment ends
        states |= {segment + 1 for segment in states}
    return sorted(states)


def require_debtor(ctx: Context, name: bytes, segment: int, demander: bytes, secret: bytes) -> bytes:
    """Return the worker that owes a demander the state before a segment.

    Raises `UnknownSegment`, `WindowClosed`, `RoleConflict`, or `NotOwed`.
    """
    task, proof, board = require_board(ctx.state, name)
    if not 0 < segment <= len(proof.checkpoints):
        raise UnknownSegment(f"segment {segment} starts from no state that a solver could withhold")
    is_open = board.phase in (SEARCHING, AUDITS_RUN) or (board.phase == WINDOW and ctx.clock < board.window)
    if not is_open or is_doomed(ctx.state, name, task):
        raise WindowClosed(f"the proof is {board.phase} or refuted, and takes no more demands")
    if demander in (task.solver, *task.excluded):
        raise RoleConflict("solvers of a task cannot demand its states")
    if not is_kept_by_verifiers(ctx.state, name) or _find_own_audit(task, board, demander, secret) is not None:
        return task.solver
    keeper = debts.find_keeper(board, min(segment, len(proof.checkpoints) - 1))  # the last one ends in the final state
    if keeper is None or keeper == demander:
        raise NotOwed(
            f"nobody owes the state before segment {segment} now. In a full audit, demand a segment's start in the "
            "challenge window, from the verifier that has passed it"
        )
    return keeper


def _find_own_audit(task: Task, board: Board, demander: bytes, secret: bytes) -> int | None:
    """Return the index of the audit for which an account demands. Without a secret, a submitter has none."""
    return None if demander == task.submitter and not secret else find_audit(board, demander)


def on_state_demanded(ctx: Context, name: Hash, segment: int, demander: Hash, secret: bytes, until: int) -> bool:
    """Count a demand that `require_debtor` has allowed, and return whether a verifier's audit needs the state.

    A verifier reveals its ``secret`` to show that it drew the segment. It then has the whole time for its verdict from
    clock height ``until`` on. Raises `AlreadyDisputed`, `WrongSecret`, `RoleConflict`, or `NotOwed`.
    """
    task, _, board = require_board(ctx.state, name)
    key = DisputeKey(task=name, segment=segment, challenger=demander, is_demand=True)
    if DISPUTES.contains(ctx.state, key):
        raise AlreadyDisputed(f"segment {segment} of task {name.hex()}")
    index = _find_own_audit(task, board, demander, secret)
    if index is not None:
        board = _extend_audit(ctx, name, task, board, index, _Wait(segment=segment, secret=secret, until=until))
    DISPUTES.put(ctx.state, key, board.attempt)
    board = replace(board, disputes=board.disputes + 1)
    AUDITS.put(ctx.state, name, board)
    ctx.deposit(ClaimDisputed(task=name, segment=segment, challenger=demander, disputes=board.disputes))
    refresh_status(ctx, task, board)
    return index is not None


def on_state_awaited(ctx: Context, name: Hash, segment: int, verifier: Hash, secret: bytes, until: int) -> bool:
    """Extend a verifier's deadline for a state that another account has demanded, due at clock height ``until``.

    Returns whether it was extended. It is not extended twice for the same wait, since every new deadline is work for a
    later block. Raises `WrongSecret` or `RoleConflict`.
    """
    task, _, board = require_board(ctx.state, name)
    index = find_audit(board, verifier)
    if index is None:
        return False
    has_time = board.audits[index].deadline >= until + task.estimate.verdict_blocks
    if has_time and debts.has_waited(ctx.state, name, verifier):
        return False
    _extend_audit(ctx, name, task, board, index, _Wait(segment=segment, secret=secret, until=until))
    return True


class _Wait(NamedTuple):
    """A verifier's wait for a demanded state."""

    segment: int
    """The segment that starts from the state."""
    secret: bytes
    """The verifier's secret, which shows which segments it drew."""
    until: int
    """The clock height by which the state is due."""


def _extend_audit(ctx: Context, task_id: bytes, task: Task, board: Board, index: int, wait: _Wait) -> Board:
    """Give a verifier the whole time for its verdict from the end of a wait on, if its audit needs that state."""
    audit = board.audits[index]
    segment = wait.segment
    if audit.status != OPENED:
        raise RoleConflict(f"this verifier's audit is {audit.status}, so it needs no state")
    if draw_commitment(wait.secret, audit.verifier, task_id) != audit.commitment:
        raise WrongSecret("the secret does not open the commitment made on acceptance")
    drawn = audit_segments(task.spec, audit, wait.secret, tasks.options_of(ctx.state, task_id))
    ends_drawn_segment = task.spec.mode == tasks.TOLERANT and segment > 1 and segment - 1 in drawn
    if segment not in drawn and not ends_drawn_segment:
        raise RoleConflict(f"this verifier did not draw segment {segment}")
    if is_kept_by_verifiers(ctx.state, task_id) and (segment == 1 or segment - 1 in drawn):
        raise NotOwed(f"the verifier of a full audit computes the state before segment {segment} itself")
    debts.note_waiter(ctx.state, task_id, audit.verifier)
    deadline = max(audit.deadline, wait.until + task.estimate.verdict_blocks)
    return put_audit(ctx, task_id, board, index, replace(audit, deadline=deadline))


def queue_delivery(ctx: Context, name: bytes, debtor: bytes, segment: int, blocks: int, until: int) -> None:
    """Queue a delivery that takes ``blocks``, and pause the challenge window until it is due, at height ``until``."""
    task, _, board = require_board(ctx.state, name)
    window = board.window if board.phase == WINDOW else 0
    before = AWAITED.get(ctx.state, name) or Awaited(
        segments=(), blocks=blocks, allowance=0, since=ctx.clock, window=window
    )
    awaited = replace(before, segments=(*before.segments, segment), allowance=max(before.allowance, until - ctx.clock))
    AWAITED.put(ctx.state, name, awaited)
    BACKLOG.put(ctx.state, debtor, (BACKLOG.get(ctx.state, debtor) or 0) + awaited.blocks)
    debts.add_demand(ctx, name, debtor)
    blocks_left = max(awaited.window, shortest_window(task, board)) - max(awaited.since, board.begun)
    keep_window_open(ctx, name, until + blocks_left)


@PALLET.on_upgrade(6)
def add_queue_waits(state: State) -> None:
    """Add the solver's queue to the allowance of open demands. Version 5 added it when it opened the window."""
    for task_id, awaited in list(AWAITED.items(state)):
        solver = tasks.require_task(state, task_id).solver
        wait = max((DELIVERIES.get(state, solver) or 0) - system.CLOCK.get(state), 0)
        AWAITED.put(state, task_id, replace(awaited, allowance=awaited.allowance + wait))


def prolong_wait(ctx: Context, name: bytes, until: int) -> None:
    """Give waiting verifiers and the challenge window their whole time from height ``until``, when a state is due."""
    task, _, board = require_board(ctx.state, name)
    deadline = until + task.estimate.verdict_blocks
    end = until + task.estimate.challenge_blocks
    for place, audit in enumerate(board.audits):
        if audit.status == OPENED and audit.deadline < deadline and debts.has_waited(ctx.state, name, audit.verifier):
            board = put_audit(ctx, name, board, place, replace(audit, deadline=deadline))
    keep_window_open(ctx, name, end)


def keep_window_open(ctx: Context, name: bytes, end: int) -> None:
    """Let an open challenge window last at least until clock height ``end``."""
    _, _, board = require_board(ctx.state, name)
    if board.phase == WINDOW and board.window < end:
        move_window(ctx, name, board, end)


def end_delivery(ctx: Context, name: bytes, debtor: bytes, segment: int, fetching: int = 0) -> None:
    """Take a demand that has ended off its debtor's queue.

    After the last one on a proof, the challenge window keeps only the extra time that was really spent waiting. It is
    not shortened to less than ``fetching`` blocks from now. Verifiers that have waited get a day to notice, and then
    the whole time for their verdicts.
    """
    awaited = AWAITED.get(ctx.state, name)
    if awaited is None or segment not in awaited.segments:  # it was made under an earlier runtime
        return
    task, _, board = require_board(ctx.state, name)
    backlog = (BACKLOG.get(ctx.state, debtor) or 0) - awaited.blocks
    if backlog:
        BACKLOG.put(ctx.state, debtor, backlog)
    else:
        BACKLOG.delete(ctx.state, debtor)
    debts.remove_demand(ctx, name, debtor, awaited.blocks)
    waited = ctx.clock - max(awaited.since, board.begun)
    if fetching and board.phase == WINDOW:
        awaited = replace(awaited, window=max(awaited.window, ctx.clock + fetching - waited))
    others = tuple(other for other in awaited.segments if other != segment)
    if others:
        AWAITED.put(ctx.state, name, replace(awaited, segments=others))
        return
    AWAITED.delete(ctx.state, name)
    deadline = ctx.clock + day_blocks(system.parameters(ctx.state)) + task.estimate.verdict_blocks
    for place, audit in enumerate(board.audits):
        if audit.status == OPENED and debts.has_waited(ctx.state, name, audit.verifier):
            board = put_audit(ctx, name, board, place, replace(audit, deadline=deadline))
    if board.phase == WINDOW:
        end = max(awaited.window, shortest_window(task, board)) + waited
        if end < board.window:
            move_window(ctx, name, board, end)


def on_keeper_failed(ctx: Context, name: bytes, verifier: bytes, segment: int, winner: bytes, by_silence: bool) -> None:
    """Record the loss of a verifier that withheld a state (``by_silence``), or placed a wrong encrypted one.

    That says nothing about the solver. The challenge window ends, and another one follows the next verifier's audit.
    """
    _, _, board = require_board(ctx.state, name)
    index = find_audit(board, verifier)
    if index is None or board.audits[index].status != PASSED:  # it was replaced since its delivery
        return
    record_loss(ctx.state, LossKey(task=name, attempt=board.attempt, loser=verifier), winner, segment, by_silence)
    fault = "withheld a demanded state" if by_silence else "placed a wrong encrypted state"
    debts.put_debt(ctx.state, name, replace(debts.debt_of(ctx.state, name, verifier), fault=fault))
    if board.phase == WINDOW:
        board = begin_hearing(ctx, name, board)
    schedule_conclusion(ctx, name, board)


def add_time_to_waits(state: State, task_id: bytes, blocks: int) -> None:
    """Give a proof's opened audits and its window more time, as its open demands get. For a migration."""
    task, _, board = require_board(state, task_id)
    awaited = AWAITED.get(state, task_id)
    assert awaited is not None
    AWAITED.put(state, task_id, replace(awaited, allowance=awaited.allowance + blocks))
    now = system.CLOCK.get(state)
    debt = debts.Debt(debtor=task.solver, open=len(awaited.segments), since=now, used=0, fault="")
    debts.put_debt(state, task_id, debt)
    ctx = Context(state, number=system.NUMBER.get(state), clock=now, author=bytes(32), parent_hash=bytes(32))
    for place, audit in enumerate(board.audits):
        if audit.status == OPENED:
            debts.note_waiter(state, task_id, audit.verifier)
            board = put_audit(ctx, task_id, board, place, replace(audit, deadline=audit.deadline + blocks))
    keep_window_open(ctx, task_id, board.window + blocks)


def on_demand_failed(ctx: Context, name: bytes, segment: int, demander: bytes, is_fault: bool) -> None:
    """Doom a proof for a failed demand that earns its demander no reward.

    This costs the solver its stake only if the failure is its own fault (``is_fault``).
    """
    task = tasks.require_task(ctx.state, name)
    key = LossKey(task=name, attempt=task.attempt, loser=task.solver)
    before = LOSSES.get(ctx.state, key) or EMPTY_LOSS
    on_state_withheld(ctx, name, segment, demander)
    after = LOSSES.get(ctx.state, key) or EMPTY_LOSS
    # That has recorded a winner and a conceded segment. Take back the winner, or both: an empty loss voids the proof
    # and slashes nobody.
    LOSSES.put(ctx.state, key, replace(after, winners=before.winners) if is_fault else before)


def note_placed_state(ctx: Context, name: bytes, placement: bytes) -> None:
    """Have a state's placement released when the proof ends."""
    PLACED_STATES.put(ctx.state, name, (*(PLACED_STATES.get(ctx.state, name) or ()), placement))
