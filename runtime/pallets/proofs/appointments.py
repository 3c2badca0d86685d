"""The pallet's hook, which handles its deadlines (*appointments*).

It draws verifiers, hands them their beacons, fines and replaces those that miss a deadline, ends challenge windows, and
concludes proofs whose disputes have ended. Start at `process_appointments`.
"""

from __future__ import annotations

from itertools import chain

from solvent.runtime.codec import encode, replace
from solvent.runtime.deadlines import Cursor
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, system, tasks, treasury, workers
from solvent.runtime.pallets.proofs.board import (
    advance,
    begin_hearing,
    count_missing,
    end_window,
    forcing_beacon,
    is_doomed,
    is_live,
    is_quiet,
    is_unaudited,
    put_audit,
    refresh_status,
    replace_verifier,
    require_segments,
    search_blocks,
    watch_verifier,
)
from solvent.runtime.pallets.proofs.draw import draw_segments
from solvent.runtime.pallets.proofs.events import AuditOpened, SearchEnded, VerifierDrawn, WitnessCalled
from solvent.runtime.pallets.proofs.pools import Shortage, apply_wait, is_wait_over, note_pool
from solvent.runtime.pallets.proofs.rewards import offered_jackpot
from solvent.runtime.pallets.proofs.shares import list_open_shares, shuffle_shares
from solvent.runtime.pallets.proofs.storage import (
    ACCEPTED,
    APPOINTMENTS,
    AUDITS,
    AUDITS_RUN,
    CALLED,
    DRAWN,
    FAILED,
    OPENED,
    PALLET,
    PASSED,
    PROOFS,
    QUIET,
    REPLACED,
    SEALED,
    SEARCHES,
    SEARCHING,
    WINDOW,
    Appointment,
    Audit,
    Board,
)
from solvent.runtime.pallets.proofs.verdicts import conclude
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.duties import ACCEPT_AUDIT, FOLLOW_UP, OPEN_SAMPLE, OPEN_WITNESS, REPLAY
from solvent.runtime.pallets.tasks.pool import draw_budget
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

MAXIMUM_BOARD = 64
"""The most audits of one proof, including replaced ones."""
OWED = {DRAWN: ACCEPT_AUDIT, OPENED: REPLAY, CALLED: OPEN_WITNESS, FAILED: FOLLOW_UP}
"""Status of an audit -> the verifier's duty in it, which names the fine for missing its deadline."""


tasks.LATER_STAGES.append(APPOINTMENTS)


@PALLET.on_upgrade(4)
def start_searches(state: State) -> None:
    """Start the `SEARCHES` queue at the current clock height."""
    SEARCHES.cursor.put(state, Cursor(block=system.CLOCK.get(state), index=0))


@PALLET.on_upgrade(8)
def add_week_to_verdicts(state: State) -> None:
    """Give verifiers this version's time to open a witness or a dispute, and require the segments that were failed."""
    network = system.parameters(state)
    added = FOLLOW_UP.blocks(network) - network.market.dispute_opening_blocks
    # A migration runs between two blocks, so the weight that this context counts is discarded.
    ctx = Context(state, system.NUMBER.get(state), system.CLOCK.get(state), author=b"", parent_hash=b"")
    for task_id in sorted({item.task for _, item in (*APPOINTMENTS.pending(state), *SEARCHES.pending(state))}):
        board = AUDITS.get(state, task_id)
        if board is None or not is_live(board):
            continue
        for place, audit in enumerate(board.audits):
            if audit.status == REPLACED:
                board = require_segments(board, audit.failed[:1])
            elif added and audit.status in (CALLED, FAILED):
                board = put_audit(ctx, task_id, board, place, replace(audit, deadline=audit.deadline + added))
        AUDITS.put(state, task_id, board)


@PALLET.on_initialize
def process_appointments(ctx: Context) -> None:
    """Process the due appointments, oldest first. Stale ones, and those that wait for a beacon, take little weight."""
    market = workers.parameters(ctx.state)
    due = APPOINTMENTS.drain(ctx, market.deadlines_per_block, draw_budget(ctx.state))
    repeated_searches = SEARCHES.drain(ctx, market.deadlines_per_block, market.deadline_weight // 4)
    for appointment in chain(due, repeated_searches):
        ctx.consume(CALLS["system.stale"])
        board = AUDITS.get(ctx.state, appointment.task)
        if board is None or not _is_current(ctx, appointment, board):
            continue
        if appointment.status == SEARCHING and tasks.awaits_model(ctx.state, appointment.task):
            continue  # the model's delivery starts the search again
        beacon_block = _beacon_block(appointment, board)
        if beacon_block is not None and ctx.clock < system.beacon_due(ctx.state, beacon_block):
            APPOINTMENTS.schedule(ctx.state, system.beacon_due(ctx.state, beacon_block), appointment)
            continue
        ctx.consume(weigh_deadline(board) if beacon_block is None else CALLS["proofs.beacon"])
        task = tasks.require_task(ctx.state, appointment.task)
        if appointment.status == SEARCHING:
            _search(ctx, appointment, task, board, market)
        elif appointment.status == QUIET:
            conclude(ctx, appointment.task, board)
        elif appointment.status == WINDOW:
            _on_window_deadline(ctx, appointment.task, task, board)
        else:
            _on_audit_deadline(ctx, appointment, task, board, market)


def weigh_deadline(board: Board) -> int:
    """Return the nanoseconds of enforcing a deadline on this board."""
    return CALLS["proofs.deadline"] + CALLS["proofs.deadline_audit"] * _count_active(board)


def _count_active(board: Board) -> int:
    return sum(audit.status != REPLACED for audit in board.audits)


def _is_current(ctx: Context, appointment: Appointment, board: Board) -> bool:
    """Return whether an appointment still applies: its board or audit has not moved on, nor been given more time."""
    if board.attempt != appointment.attempt:
        return False
    if appointment.status == SEARCHING:
        return board.phase == SEARCHING and board.since == appointment.place
    if appointment.status == WINDOW:
        return board.phase == WINDOW and board.window <= ctx.clock
    if appointment.status == QUIET:
        return True
    if appointment.place >= len(board.audits):  # the item is of a pruned task with the same id
        return False
    audit = board.audits[appointment.place]
    return board.phase in (SEARCHING, AUDITS_RUN) and audit.status == appointment.status and audit.deadline <= ctx.clock


def _beacon_block(appointment: Appointment, board: Board) -> int | None:
    """Return the block whose beacon an appointment needs, if it needs one."""
    if appointment.status in (ACCEPTED, SEALED):
        audit = board.audits[appointment.place]
        return audit.accepted if appointment.status == ACCEPTED else audit.sealed
    return board.since if appointment.status == SEARCHING else None


def _on_window_deadline(ctx: Context, task_id: bytes, task: Task, board: Board) -> None:
    """End a challenge window, with a hearing if a commitment or dispute is open."""
    if not is_quiet(board):
        begin_hearing(ctx, task_id, board)
        return
    proof = PROOFS.get(ctx.state, task_id)
    if proof is not None:
        end_window(ctx, task_id, task, proof, board)


def _on_audit_deadline(
    ctx: Context, appointment: Appointment, task: Task, board: Board, market: MarketParameters
) -> None:
    """Give an audit the beacon that it waits for, or else fine and replace its verifier for a missed deadline."""
    audit = board.audits[appointment.place]
    if audit.status == ACCEPTED:
        _open_audit(ctx, appointment, task, board, audit)
        return
    if audit.status == SEALED:
        _call_for_witness(ctx, appointment, board, audit)
        return
    is_sample = audit.status == CALLED and tasks.options_of(ctx.state, appointment.task).full_audit
    duty = OPEN_SAMPLE if is_sample else OWED[audit.status]
    # Nobody has to continue with a doomed proof, except a verifier that has claimed to know an error in it.
    is_fine_waived = audit.status != FAILED and is_doomed(ctx.state, appointment.task, task)
    fine_parts = 0 if is_fine_waived else duty.parts(market)
    task, board = replace_verifier(ctx, appointment.task, task, board, appointment.place, fine_parts, duty.missed)
    advance(ctx, appointment.task, task, board)


def _open_audit(ctx: Context, appointment: Appointment, task: Task, board: Board, audit: Audit) -> None:
    """Give a verifier the beacon that, with its secret, selects its segments."""
    beacon = system.beacon(
        ctx.state, audit.accepted, b"segments", encode((appointment.task, appointment.attempt, appointment.place))
    )
    if beacon is None:
        APPOINTMENTS.schedule(ctx.state, ctx.clock + 1, appointment)
        return
    deadline = ctx.clock + _verdict_blocks(ctx.state, appointment.task, task, audit)
    put_audit(
        ctx, appointment.task, board, appointment.place, replace(audit, status=OPENED, beacon=beacon, deadline=deadline)
    )
    watch_verifier(ctx, appointment.task, audit.verifier)
    ctx.deposit(AuditOpened(task=appointment.task, verifier=audit.verifier, beacon=beacon, deadline=deadline))


def _verdict_blocks(state: State, task_id: bytes, task: Task, audit: Audit) -> int:
    """Return the time for a verdict. It grows if earlier verifiers have left several failed segments to audit."""
    blocks = task.estimate.verdict_blocks
    if tasks.options_of(state, task_id).full_audit:
        return blocks
    expected = 1 + workers.parameters(state).largest_audits
    return blocks + blocks * max(len(audit.required) - expected, 0) // task.spec.audits


def _call_for_witness(ctx: Context, appointment: Appointment, board: Board, audit: Audit) -> None:
    """Give a verifier the beacon that, with its forcing secret, selects the witness that it must open."""
    decider = forcing_beacon(ctx.state, appointment.task, board, audit)
    if decider is None:
        APPOINTMENTS.schedule(ctx.state, ctx.clock + 1, appointment)
        return
    deadline = ctx.clock + OPEN_WITNESS.blocks(system.parameters(ctx.state))
    put_audit(
        ctx,
        appointment.task,
        board,
        appointment.place,
        replace(audit, status=CALLED, decider=decider, deadline=deadline),
    )
    ctx.deposit(WitnessCalled(task=appointment.task, verifier=audit.verifier, beacon=decider, deadline=deadline))


def _search(ctx: Context, appointment: Appointment, task: Task, board: Board, market: MarketParameters) -> None:
    """Draw the missing verifiers. If too few are found, schedule another draw, or in the end do without them."""
    identity = encode((appointment.task, appointment.attempt, len(board.audits)))
    beacon = system.beacon(ctx.state, board.since, b"verifiers", identity)
    if beacon is None:
        APPOINTMENTS.schedule(ctx.state, ctx.clock + 1, appointment)
        return
    # The beacon is public before it is final. Whoever knew the order then could make just those verifiers busy that
    # come before an accomplice, or cause a wait to get another draw.
    randomness = beacon + ctx.output
    verifiers = find_verifiers(ctx, appointment.task, task, board)
    pool = count_pool(verifiers, board, randomness)
    options = tasks.options_of(ctx.state, appointment.task)
    if count_missing(task, board, options):
        shortage = apply_wait(ctx, appointment.task, task, pool, verifiers.required_stake(pool))
        if shortage is not None:
            _wait_for_pool(ctx, appointment, board, shortage, market)
            return
    board_before_draw = board
    board = _draw_verifiers(ctx, appointment.task, task, board, verifiers, randomness)
    # A share that a draw leaves open goes to one of those who were drawn earlier.
    may_be_taken = options.full_audit and _count_active(board_before_draw) and count_missing(task, board, options)
    if len(board.audits) > len(board_before_draw.audits) or may_be_taken:
        note_pool(ctx.state, appointment.task, board_before_draw, pool)
    task = refresh_status(ctx, task, board)

    missing = count_missing(task, board, options)
    waited = ctx.clock - board.begun
    has_room = len(board.audits) < MAXIMUM_BOARD or options.full_audit  # to take over a share needs no new audit
    if missing and waited < search_blocks(market, task, board) and has_room:
        _search_again(ctx, appointment, replace(board, since=tasks.next_draw(ctx, market, waited)))
        return

    if missing:
        passed = sum(audit.status == PASSED for audit in board.audits)
        ctx.deposit(SearchEnded(task=appointment.task, passed=passed, wanted=task.spec.verifiers))
    if missing == task.spec.verifiers:  # nobody audits, so whistleblowers get the states of one audit for free
        drawn = draw_segments(randomness, tasks.segment_count(task.spec), task.spec.audits)[1:]
        board = replace(board, required=tuple(sorted({*board.required, *drawn})))
    board = replace(board, phase=AUDITS_RUN)
    AUDITS.put(ctx.state, appointment.task, board)
    advance(ctx, appointment.task, task, board)


def _wait_for_pool(
    ctx: Context, appointment: Appointment, board: Board, shortage: Shortage, market: MarketParameters
) -> None:
    """Postpone a draw whose pool has too little stake.

    The search restarts then, so the wait takes none of its time, and no share is offered (`is_share_offered`).
    """
    waited = max(market.pool_blocks - (shortage.until - ctx.clock), 0) if shortage.is_waiting else 0
    since = max(min(tasks.next_draw(ctx, market, waited), shortage.until), ctx.number)
    _search_again(ctx, appointment, replace(board, since=since, begun=since))


def _search_again(ctx: Context, appointment: Appointment, board: Board) -> None:
    """Store a board, and schedule its next draw."""
    AUDITS.put(ctx.state, appointment.task, board)
    SEARCHES.schedule(ctx.state, system.beacon_due(ctx.state, board.since), replace(appointment, place=board.since))


def compute_jackpot(state: State, fee: int) -> int:
    """Return the jackpot that the pool's present balance allows for replays worth ``fee`` units."""
    spare = balances.free(state, treasury.POT) - balances.existential_deposit(state)
    return offered_jackpot(fee, spare, workers.parameters(state))


def find_verifiers(ctx: Context, task_id: bytes, task: Task, board: Board) -> tasks.Candidates:
    """Return the candidates for an audit: verifiers that have no other role on the task.

    After half of the search, or after the wait for a pool, those that cannot lock the full stake qualify too, since any
    audit is better than none. So does the submitter of an unaudited proof, if it `tasks.may_audit_own`.
    """
    market = workers.parameters(ctx.state)
    lock = tasks.reservation_of(ctx.state, task, workers.VERIFIER)
    is_early = ctx.clock - board.begun < market.verifier_search_blocks // 2 and not is_wait_over(ctx, task_id)
    barred = [task.solver, *task.excluded, *(audit.verifier for audit in board.audits)]
    if is_early or not is_unaudited(board) or not tasks.may_audit_own(ctx.state, task):
        barred.append(task.submitter)
    minimum_lock = lock.total if is_early else min(lock.total, market.minimum_bond)
    return tasks.Candidates(ctx, task, workers.VERIFIER, board.since, lock, barred, minimum_lock)


def count_pool(verifiers: tasks.Candidates, board: Board, randomness: bytes) -> tasks.Pool:
    """Return a proof's pool, with the verifiers that are on its board."""
    drawn = [audit.verifier for audit in board.audits]
    replaced = [audit.verifier for audit in board.audits if audit.status == REPLACED]
    return verifiers.pool(randomness, drawn, replaced)


def _draw_verifiers(
    ctx: Context, task_id: bytes, task: Task, board: Board, verifiers: tasks.Candidates, randomness: bytes
) -> Board:
    """Draw as many of the missing verifiers as can be found, lock their stakes, and add their audits to the board."""
    lock = tasks.reservation_of(ctx.state, task, workers.VERIFIER)
    if tasks.options_of(ctx.state, task_id).full_audit:
        shares = shuffle_shares(list_open_shares(task.spec, board), randomness)
    else:
        shares = [board.required] * count_missing(task, board)
    wanted = min(len(shares), MAXIMUM_BOARD - len(board.audits))
    deadline = tasks.accept_by(ctx, task, ACCEPT_AUDIT)
    for verifier, required in zip(verifiers.draw(randomness, wanted), shares, strict=False):
        ctx.consume(CALLS["proofs.beacon_verifier"])
        spare = verifiers.spare(verifier)
        stake = min(lock.stake, spare)
        reserve = min(lock.reserve, spare - stake)
        workers.lock(ctx, verifier, workers.VERIFIER, task_id, stake, reserve)
        audit = Audit.drawn(verifier, required=required, deadline=deadline)
        board = put_audit(ctx, task_id, board, len(board.audits), audit)
        ctx.deposit(
            VerifierDrawn(task=task_id, verifier=verifier, candidates=verifiers.count(), lock=stake, deadline=deadline)
        )
    return board
