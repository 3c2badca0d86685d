"""The transitions of a board and its audits: replacing a verifier, the challenge window, and settlement.

The pallet's docstring has the tables of transitions. A parameter ``name`` is a task's id, and ``place`` is an index
into `Board.audits`. Records are immutable, so a caller must continue with the task or board that a function returns.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from solvent.runtime.codec import U32, U63, Hash, Record, encode, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, system, tasks, workers
from solvent.runtime.pallets.proofs.debts import delete_debts, has_waited
from solvent.runtime.pallets.proofs.events import HearingBegan, RevealingBegan, VerifierReplaced, WindowOpened
from solvent.runtime.pallets.proofs.lineage import note_footing
from solvent.runtime.pallets.proofs.lost_disputes import LOSSES, LossKey
from solvent.runtime.pallets.proofs.overdue import drop_unstaked
from solvent.runtime.pallets.proofs.pools import note_replaced
from solvent.runtime.pallets.proofs.rewards import pot_due
from solvent.runtime.pallets.proofs.search import SEARCH_RECORDS, Search, note_absent, restart_week
from solvent.runtime.pallets.proofs.settlements import note_settlement
from solvent.runtime.pallets.proofs.shares import checked_segments, list_open_shares
from solvent.runtime.pallets.proofs.storage import (
    APPOINTMENTS,
    AUDITS,
    AUDITS_RUN,
    DONE,
    DRAWN,
    HEARING,
    MAY_OBJECT,
    OPENED,
    PALLET,
    PASSED,
    PLACED_STATES,
    PROOFS,
    QUIET,
    REPLACED,
    REVEALING,
    REVELATIONS,
    SEARCHING,
    SILENCE_CHECKS,
    UNDECIDED,
    VOID,
    WINDOW,
    Appointment,
    Audit,
    Board,
    NoProof,
    NotTheVerifier,
    Proof,
    WrongAuditStatus,
)
from solvent.runtime.pallets.proofs.witness import witnessed_gas
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.duties import EXPOSE, OPEN_BET
from solvent.runtime.pallets.tasks.storage import AUDITING, DISPUTED, PROVED
from solvent.runtime.pallets.workers import presence
from solvent.runtime.state import Map, State
from solvent.runtime.weights import CALLS

BETTORS: list[Callable[[State, bytes, Board, int], list[bytes]]] = []
"""Callbacks that list the accounts with an unrevealed bet on an audit's witness. The jackpot pallet registers one."""
IS_DOUBTED: list[Callable[[State, bytes, Board, int], bool]] = []
"""Callbacks that return whether an audit's witness has undecided bets. The jackpot pallet registers one."""
ON_REGISTERED: list[Callable[[Context, bytes], None]] = []
"""Callbacks for a new proof. The disputes pallet registers one, which demands the model."""
ON_CLOSED: list[Callable[[Context, bytes, bool], None]] = []
"""Callbacks for a proof that ends, and whether it has settled. The disputes pallet registers one, for the model."""

LIVE_STATUSES = (PROVED, AUDITING, DISPUTED)
"""The statuses of a task whose proof is registered, and neither settled nor void."""


class Awaited(Record):
    """The open demands for states of one proof."""

    segments: tuple[U32, ...]
    """The segments whose start states are demanded."""
    blocks: U63
    """The blocks that each delivery takes in its debtor's queue."""
    allowance: U63
    """The most blocks that a demander may have to wait. They are added to the challenge window."""
    since: U63
    """The clock height of the first demand."""
    window: U63
    """The clock height at which the challenge window ends, less the time spent waiting; 0 if none was open."""


AWAITED: Map[bytes, Awaited] = PALLET.map("awaited", Hash, Awaited)
"""Task -> its open demands, if it has any."""


def require_board(state: State, name: bytes) -> tuple[Task, Proof, Board]:
    """Return a task, its live proof and its board. Raises `UnknownTask` or `NoProof`."""
    task = tasks.require_task(state, name)
    proof = PROOFS.get(state, name)
    board = AUDITS.get(state, name)
    if proof is None or board is None or task.status not in LIVE_STATUSES:
        raise NoProof(f"the task is {task.status}")
    return task, proof, board


def find_audit(board: Board, account: bytes) -> int | None:
    """Return the index of an account's audit, even a replaced one; None if it was never drawn for this proof."""
    for index, audit in enumerate(board.audits):
        if audit.verifier == account:
            return index
    return None


def owes(status: str) -> Callable[[State, bytes, Any], bool]:
    """Return a predicate for `Pallet.call`: whether the sender's audit has this ``status``.

    Such a call may use a block's reserved share, so that filling blocks cannot make a verifier miss its deadline.
    """

    def is_owed(state: State, origin: bytes, args: Any) -> bool:
        board = AUDITS.get(state, args.task)
        if board is None:
            return False
        index = find_audit(board, origin)
        return index is not None and is_live(board) and board.audits[index].status == status

    return is_owed


def weigh_share(state: State, name: bytes) -> int:
    """Return the weight of going through a verifier's segments in a full audit, which can be all of the task's."""
    if not tasks.options_of(state, name).full_audit:
        return 0
    task = tasks.TASKS.get(state, name)
    return 0 if task is None else CALLS["proofs.submit_verdict.segment"] * tasks.segment_count(task.spec)


def with_audit(board: Board, place: int, audit: Audit) -> Board:
    """Return a copy of the board with ``audit`` at index ``place``, without storing it."""
    return replace(board, audits=(*board.audits[:place], audit, *board.audits[place + 1 :]))


def require_audit(state: State, name: bytes, account: bytes, status: str) -> tuple[Task, Proof, Board, int, Audit]:
    """Return the task, its proof, its board, and the index and record of an account's audit.

    Raises `NotTheVerifier`, or `WrongAuditStatus` unless the audit has this ``status``.
    """
    task, proof, board = require_board(state, name)
    index = find_audit(board, account)
    if index is None:
        raise NotTheVerifier("this account was not drawn for the proof")
    audit = board.audits[index]
    if audit.status != status:
        raise WrongAuditStatus(f"the audit is {audit.status}; this call requires it to be {status}")
    return task, proof, board, index, audit


def put_audit(ctx: Context, name: bytes, board: Board, place: int, audit: Audit) -> Board:
    """Store an audit at index ``place``, and schedule its deadline. An index one past the last appends it."""
    changed = with_audit(board, place, audit)
    AUDITS.put(ctx.state, name, changed)
    if audit.deadline:
        APPOINTMENTS.schedule(
            ctx.state, audit.deadline, Appointment(task=name, attempt=board.attempt, place=place, status=audit.status)
        )
    return changed


def watch_verifier(ctx: Context, task_id: bytes, verifier: bytes) -> None:
    """Watch a verifier that begins to replay (`silence`)."""
    patience = workers.parameters(ctx.state).verdict_blocks
    presence.start_watch(ctx, SILENCE_CHECKS, verifier, workers.VERIFIER, task_id, patience)


def refresh_status(ctx: Context, task: Task, board: Board) -> Task:
    """Update the task's status from its board."""
    if board.disputes + board.contested:
        status = DISPUTED
    elif board.audits:
        status = AUDITING
    else:
        status = PROVED
    return tasks.set_status(ctx, task, status)


def forcing_beacon(state: State, name: bytes, board: Board, audit: Audit) -> bytes | None:
    """Return the beacon that decides, with a verifier's secret, whether its error is forced; None until it is final."""
    return system.beacon(state, audit.sealed, b"forcing", encode((name, board.attempt, audit.verifier)))


def count_missing(task: Task, board: Board, options: tasks.Options = tasks.NO_OPTIONS) -> int:
    """Return the number of verifiers that are still to be drawn."""
    if options.full_audit:
        return len(list_open_shares(task.spec, board))
    counted = sum(audit.status in (*UNDECIDED, PASSED) for audit in board.audits)
    return max(task.spec.verifiers - counted, 0)


def lacks_verifiers(state: State, name: bytes, task: Task, board: Board) -> bool:
    """Return whether the audit that a task asks for needs a verifier that has yet to be drawn."""
    return count_missing(task, board, tasks.options_of(state, name)) > 0


def is_fully_audited(spec: tasks.TaskSpec, options: tasks.Options, passes: Sequence[Sequence[int]]) -> bool:
    """Return whether passed audits, given by their segments, make the whole audit that a task asked for.

    That holds for every task that has settled since runtime version 8.
    """
    if not options.full_audit:
        return len(passes) >= spec.verifiers
    replayed = frozenset(segment for segments in passes for segment in segments)
    return replayed.issuperset(range(1, tasks.segment_count(spec)))


def list_passes(board: Board) -> list[tuple[int, ...]]:
    """Return the segments of each audit that has passed."""
    return [audit.segments for audit in board.audits if audit.status == PASSED]


def start_search(ctx: Context, name: bytes, board: Board) -> Board:
    """Start a search for verifiers, with the beacon after this block. Its time runs from when the clock gets here."""
    if not SEARCH_RECORDS.contains(ctx.state, name):
        SEARCH_RECORDS.put(ctx.state, name, Search.new(ctx.number))
    searching = replace(board, phase=SEARCHING, since=ctx.number, begun=ctx.number)
    AUDITS.put(ctx.state, name, searching)
    # A search has no audit's index. Its `place` holds `Board.since`, a block number, so a later search makes it stale.
    APPOINTMENTS.schedule(
        ctx.state, ctx.number, Appointment(task=name, attempt=board.attempt, place=ctx.number, status=SEARCHING)
    )
    return searching


def require_segments(board: Board, segments: Iterable[int]) -> Board:
    """Return a board on which every later verifier must audit these segments too, without storing it.

    A segment that was ever failed stays required, so a cheat gains nothing if its accuser goes away or gives up.
    """
    return replace(board, required=tuple(sorted({*board.required, *segments} - {0})))  # everybody audits 0


def replace_verifier(
    ctx: Context, name: bytes, task: Task, board: Board, place: int, parts: int, reason: str
) -> tuple[Task, Board]:
    """End a verifier's job without pay, and search for another verifier unless the proof is doomed.

    :param parts: The fine, in parts per billion of the verifier's fee. It is 0 for a verifier that declined, and for a
        refuted one, which the caller has already slashed.
    :param reason: The text for `VerifierReplaced`.
    """
    audit = board.audits[place]
    # While a demand is open, this verifier may lack a state too, so a missing verdict is not its fault.
    if audit.status == OPENED and (AWAITED.contains(ctx.state, name) or has_waited(ctx.state, name, audit.verifier)):
        parts = 0
    # A refuted verifier has a recorded loss, or has lost its stake already.
    has_lost = LOSSES.contains(ctx.state, LossKey(task=name, attempt=board.attempt, loser=audit.verifier))
    if workers.locked(ctx.state, audit.verifier, name) and not has_lost:
        note_absent(ctx.state, name, board, audit.verifier)
    else:
        restart_week(ctx, name, board)
    drop_unstaked(ctx.state, name, audit.verifier, workers.VERIFIER)
    task, fine = tasks.fine_worker(ctx, task, audit.verifier, parts, accepted=audit.status != DRAWN)
    ctx.deposit(VerifierReplaced(task=name, verifier=audit.verifier, reason=reason, penalty=fine))
    if tasks.options_of(ctx.state, name).full_audit:  # or the board would grow by a share with every replacement
        audit = replace(audit, segments=audit.failed[:1], failed=audit.failed[:1], required=())
    board = require_segments(board, audit.failed)
    board = put_audit(ctx, name, board, place, replace(audit, status=REPLACED, deadline=0))
    if any(is_doubted(ctx.state, name, board, place) for is_doubted in IS_DOUBTED):
        schedule_jackpot_check(ctx, name, board, ctx.clock)  # which refunds the bets: the search may never end
    if board.phase != SEARCHING and not is_doomed(ctx.state, name, task):
        board = start_search(ctx, name, board)
    return task, board


def advance(ctx: Context, name: bytes, task: Task, board: Board) -> Board:
    """Open the challenge window if all verifiers are drawn, and have passed the proof.

    A doomed proof gets no window: its conclusion is scheduled instead.
    """
    if is_doomed(ctx.state, name, task):
        schedule_conclusion(ctx, name, board)
        return board
    if board.phase != AUDITS_RUN or any(audit.status in UNDECIDED for audit in board.audits):
        return board
    return open_window(ctx, name, task, board)


def is_quiet(board: Board) -> bool:
    """Return whether a board counts no open dispute, demand or commitment."""
    return board.disputes + board.contested + board.commitments == 0


def is_doomed(state: State, name: bytes, task: Task) -> bool:
    """Return whether the solver has a recorded loss, so that its proof cannot settle and will be voided."""
    return LOSSES.contains(state, LossKey(task=name, attempt=task.attempt, loser=task.solver))


def awaits_verifier(board: Board) -> bool:
    """Return whether a doomed proof must wait for a verifier that may still dispute it, and so share the reward."""
    return board.phase == AUDITS_RUN and any(audit.status in MAY_OBJECT for audit in board.audits)


def schedule_conclusion(ctx: Context, name: bytes, board: Board) -> None:
    """Schedule `verdicts.conclude` for a board, if all its disputes, demands and commitments have ended."""
    if is_quiet(board):
        APPOINTMENTS.schedule(
            ctx.state, ctx.number, Appointment(task=name, attempt=board.attempt, place=0, status=QUIET)
        )


def begin_hearing(ctx: Context, name: bytes, board: Board) -> Board:
    """End the challenge window. Commitments may be revealed as soon as no fork can add to them."""
    heard = replace(board, phase=HEARING, window=ctx.number)
    AUDITS.put(ctx.state, name, heard)
    ctx.deposit(HearingBegan(task=name, commitments=board.commitments))
    return heard


def close(ctx: Context, name: bytes, board: Board, phase: str, completed: bool = False) -> Board:
    """End a board in its last ``phase``: unlock the verifiers' stakes, release placed states, and have bets refunded.

    If the task was ``completed``, each passed audit counts as a completed job of its verifier.
    """
    for audit in board.audits:
        if audit.status != REPLACED:
            workers.unlock(ctx, audit.verifier, name, completed=completed and audit.status == PASSED)
            drop_unstaked(ctx.state, name, audit.verifier, workers.VERIFIER)
    drop_unstaked(ctx.state, name, tasks.require_task(ctx.state, name).solver, workers.SOLVER)
    blobs.release_all(ctx, PLACED_STATES.get(ctx.state, name) or ())
    PLACED_STATES.delete(ctx.state, name)
    delete_debts(ctx.state, name)
    ended = replace(board, phase=phase, disputes=0, commitments=0, contested=0)
    AUDITS.put(ctx.state, name, ended)
    schedule_jackpot_check(ctx, name, ended, ctx.clock)
    for on_closed in ON_CLOSED:
        on_closed(ctx, name, completed)
    return ended


def schedule_jackpot_check(ctx: Context, name: bytes, board: Board, when: int) -> None:
    """Schedule a board, with all its current audits, for the jackpot pallet at clock height ``when``."""
    REVELATIONS.schedule(
        ctx.state, when, Appointment(task=name, attempt=board.attempt, place=len(board.audits), status=board.phase)
    )


def end_window(ctx: Context, name: bytes, task: Task, proof: Proof, board: Board) -> None:
    """Settle a proof that has stood its challenge window, or begin the phase ``revealing`` if a witness has bets.

    Only verifiers with bets on their witnesses must answer in that phase. The others may be offline.
    """
    if lacks_verifiers(ctx.state, name, task, board):  # only a window from before runtime version 8 can
        start_search(ctx, name, board)
        return
    passed = [index for index, audit in enumerate(board.audits) if audit.status == PASSED and not audit.proven]
    doubted = {index for index in passed if any(is_doubted(ctx.state, name, board, index) for is_doubted in IS_DOUBTED)}
    for index in passed:
        board = with_audit(board, index, replace(board.audits[index], proven=index not in doubted))
    if not doubted:
        settle(ctx, name, task, proof, board)
        return
    network = system.parameters(ctx.state)
    end = ctx.clock + EXPOSE.blocks(network) + OPEN_BET.blocks(network)
    revealing = replace(board, phase=REVEALING, begun=ctx.clock, window=end)
    AUDITS.put(ctx.state, name, revealing)
    for when in (ctx.clock, end):
        schedule_jackpot_check(ctx, name, revealing, when)
    ctx.deposit(RevealingBegan(task=name, end=end))


def open_window(ctx: Context, name: bytes, task: Task, board: Board) -> Board:
    """Open the challenge window for the proof and its witnesses."""
    passed = sum(audit.status == PASSED for audit in board.audits)
    opened = lengthen_window(ctx, name, task, replace(board, phase=WINDOW, begun=ctx.clock, window=0))
    ctx.deposit(WindowOpened(task=name, passed=passed, end=opened.window))
    return opened


def lengthen_window(ctx: Context, name: bytes, task: Task, board: Board) -> Board:
    """Extend the challenge window to its minimum plus the longest wait for an open demand.

    Otherwise a cheat could have accomplices demand other states first, and deliver when nobody can commit any more.
    """
    awaited = AWAITED.get(ctx.state, name)
    end = shortest_window(task, board) + (awaited.allowance if awaited else 0)
    return move_window(ctx, name, board, end) if end > board.window else board


def shortest_window(task: Task, board: Board) -> int:
    """Return the clock height at which the challenge window ends if no state is demanded."""
    return board.begun + task.estimate.challenge_blocks


def move_window(ctx: Context, name: bytes, board: Board, end: int) -> Board:
    """Set the end of the challenge window to clock height ``end``, and schedule it."""
    moved = replace(board, window=end)
    AUDITS.put(ctx.state, name, moved)
    APPOINTMENTS.schedule(ctx.state, end, Appointment(task=name, attempt=board.attempt, place=0, status=WINDOW))
    return moved


def settle(ctx: Context, name: bytes, task: Task, proof: Proof, board: Board) -> None:
    """Settle a task whose proof has stood: store its records, pay its workers, and unlock their stakes."""
    note_settlement(ctx, proof, board)
    note_replaced(ctx.state, name, board)
    passed = [audit for audit in board.audits if audit.status == PASSED]
    checked = (checked_segments(task.spec, tasks.options_of(ctx.state, name), audit) for audit in passed)
    operations = tasks.SEGMENT_OPERATIONS.get(ctx.state, name)
    witnessed = sum(witnessed_gas(task.spec, task.estimate, segments, operations) for segments in checked)
    gas_by_verifier = [(audit.verifier, audit.gas) for audit in passed]
    tasks.settle(ctx, task, gas_by_verifier, proof.checkpoints[-1], witnessed, pot_due(ctx.state, task, board.audits))
    close(ctx, name, board, DONE, completed=True)  # after the pay, so that a verifier's tab spares its bond
    note_footing(ctx, name)


def is_live(board: Board) -> bool:
    """Return whether a board's proof is neither settled nor void. A doomed proof is still live."""
    return board.phase not in (VOID, DONE)
