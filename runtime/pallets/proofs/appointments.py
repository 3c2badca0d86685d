"""The pallet's hook, which handles its deadlines (*appointments*).

It draws verifiers, hands them their beacons, fines and replaces those that miss a deadline, ends challenge windows, and
concludes proofs whose disputes have ended. Start at `process_appointments`.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import chain, islice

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
    find_audit,
    forcing_beacon,
    is_doomed,
    is_live,
    is_quiet,
    put_audit,
    refresh_status,
    replace_verifier,
    require_segments,
    watch_verifier,
)
from solvent.runtime.pallets.proofs.events import AuditOpened, VerifierDrawn, WitnessCalled
from solvent.runtime.pallets.proofs.overdue import UNAUDITED_DAYS, compute_week_start, release_stakes, staked_blocks
from solvent.runtime.pallets.proofs.pools import Shortage, apply_wait, is_wait_over, note_pool
from solvent.runtime.pallets.proofs.rewards import offered_jackpot, pay_pot_for
from solvent.runtime.pallets.proofs.search import SEARCH_RECORDS, list_vacant_places, note_overwritten, search_of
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
from solvent.runtime.pallets.tasks.eligibility import Reason
from solvent.runtime.pallets.tasks.pool import draw_budget
from solvent.runtime.pallets.workers import presence
from solvent.runtime.parameters import day_blocks
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

RETURN_BACKOFF = 4
"""After a draw of absent verifiers, the next one waits for the search's age divided by this. So one that always
declines is drawn about 40 times in the first week, and three more times whenever the age doubles."""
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
    if audit.status == OPENED and (deadline := presence.extend_deadline(ctx, audit.verifier, appointment.task)):
        put_audit(ctx, appointment.task, board, appointment.place, replace(audit, deadline=deadline))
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
    """Draw the missing verifiers. If too few are found, schedule another draw: the search never gives up."""
    identity = encode((appointment.task, appointment.attempt, len(board.audits)))
    beacon = system.beacon(ctx.state, board.since, b"verifiers", identity)
    if beacon is None:
        APPOINTMENTS.schedule(ctx.state, ctx.clock + 1, appointment)
        return
    # The beacon is public before it is final. Whoever knew the order then could make just those verifiers busy that
    # come before an accomplice, or cause a wait to get another draw.
    randomness = beacon + ctx.output
    verifiers = find_verifiers(ctx, appointment.task, task, board)
    pool = count_pool(ctx.state, appointment.task, verifiers, board, randomness)
    options = tasks.options_of(ctx.state, appointment.task)
    if count_missing(task, board, options):
        shortage = apply_wait(ctx, appointment.task, task, pool, verifiers.required_stake(pool))
        if shortage is not None:
            _wait_for_pool(ctx, appointment, board, shortage, market)
            return
    board_before_draw = board
    drawn = verifiers.draw(randomness, _count_wanted(ctx.state, appointment.task, task, board))
    board = _seat_verifiers(ctx, appointment.task, board, verifiers, drawn, randomness)
    # A share that a draw leaves open goes to one of those who were drawn earlier.
    may_be_taken = options.full_audit and _count_active(board_before_draw) and count_missing(task, board, options)
    if drawn or may_be_taken:
        note_pool(ctx.state, appointment.task, board_before_draw, pool)
    absent = search_of(ctx.state, appointment.task, board).absent
    if count_missing(task, board, options) and _may_absent_return(ctx, appointment.task, board, pool):
        board = _draw_absent(ctx, appointment.task, task, board, randomness)
    task = refresh_status(ctx, tasks.require_task(ctx.state, appointment.task), board)
    if is_quiet(board) and _is_late(ctx, appointment.task, board):
        board = release_stakes(ctx, appointment.task, task, board, absent)

    if count_missing(task, board, options):
        _search_again(ctx, appointment, replace(board, since=_next_draw(ctx, appointment.task, board, market)))
        return
    board = replace(board, phase=AUDITS_RUN)
    AUDITS.put(ctx.state, appointment.task, board)
    advance(ctx, appointment.task, task, board)


def _next_draw(ctx: Context, task_id: bytes, board: Board, market: MarketParameters) -> int:
    """Return the block whose beacon repeats a draw.

    While the model is kept, the backoff stops growing after a day, so that a verifier which is on for two hours meets a
    draw. Later it has no limit, so an endless search costs ever less. A draw also follows the end of the first week,
    which unlocks the solver's stake.
    """
    network = system.parameters(ctx.state)
    week_start, waited = compute_week_start(ctx, task_id, board), ctx.clock - board.begun
    if ctx.clock - week_start < UNAUDITED_DAYS * day_blocks(network):
        waited = min(waited, day_blocks(network))
    since = tasks.next_draw(ctx, market, waited)
    week_end = week_start + staked_blocks(network)
    return min(since, max(week_end, ctx.number)) if ctx.clock < week_end else since


def _is_late(ctx: Context, task_id: bytes, board: Board) -> bool:
    """Return whether a search has looked long enough for verifiers that are free, and can lock the full stake.

    Each replacement starts that time again, until absent verifiers are drawn: they could keep it from ever ending.
    """
    search = search_of(ctx.state, task_id, board)
    begun = search.begun if search.next_return else board.begun
    return ctx.clock - begun >= workers.parameters(ctx.state).verifier_search_blocks // 2 or is_wait_over(ctx, task_id)


def _may_absent_return(ctx: Context, task_id: bytes, board: Board, pool: tasks.Pool) -> bool:
    """Return whether absent verifiers may fill the seats that a draw from this pool has left.

    An earlier draw must have failed too, so that a verifier that has passed can take an open share first. Until the
    search is late, they also wait for busy verifiers, which a cheat could occupy for a moment.
    """
    search = search_of(ctx.state, task_id, board)
    if not search.absent or ctx.clock < search.next_return or board.since <= board.begun:
        return False
    are_others_near = pool.excluded_for(Reason.BUSY).stake or pool.excluded_for(Reason.CHANGED).stake
    return not are_others_near or _is_late(ctx, task_id, board)


def _draw_absent(ctx: Context, task_id: bytes, task: Task, board: Board, randomness: bytes) -> Board:
    """Fill vacant seats with the absent verifiers that qualify, in the order in which they left."""
    absent = search_of(ctx.state, task_id, board).absent
    verifiers = find_verifiers(ctx, task_id, task, board, returning=absent)
    ctx.consume_normal(CALLS["sortition.candidate"] * len(absent))
    drawn = tuple(islice(filter(verifiers.qualifies, absent), _count_wanted(ctx.state, task_id, task, board)))
    if not drawn:
        return board
    note_pool(ctx.state, task_id, board, count_pool(ctx.state, task_id, verifiers, board, randomness, returning=drawn))
    board = _seat_verifiers(ctx, task_id, board, verifiers, drawn, randomness)
    search = search_of(ctx.state, task_id, board)
    next_return = ctx.clock + (ctx.clock - search.begun) // RETURN_BACKOFF
    SEARCH_RECORDS.put(ctx.state, task_id, replace(search, next_return=next_return))
    return board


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


def find_verifiers(
    ctx: Context, task_id: bytes, task: Task, board: Board, returning: Collection[bytes] = ()
) -> tasks.Candidates:
    """Return the candidates for an audit: verifiers that have had no role on the task, and those ``returning``.

    Late in a search, those that cannot lock the full stake qualify too, since the proof cannot settle otherwise. So
    does the submitter, if it `tasks.may_audit_own`.
    """
    lock = tasks.reservation_of(ctx.state, task, workers.VERIFIER)
    is_late = _is_late(ctx, task_id, board)
    drawn_before = (*(audit.verifier for audit in board.audits), *search_of(ctx.state, task_id, board).absent)
    allowed = frozenset(returning)
    barred = [task.solver, *task.excluded, *(verifier for verifier in drawn_before if verifier not in allowed)]
    if not is_late or not tasks.may_audit_own(ctx.state, task):
        barred.append(task.submitter)
    minimum_lock = min(lock.total, workers.parameters(ctx.state).minimum_bond) if is_late else lock.total
    return tasks.Candidates(ctx, task, workers.VERIFIER, board.since, lock, barred, minimum_lock)


def count_pool(
    state: State,
    task_id: bytes,
    verifiers: tasks.Candidates,
    board: Board,
    randomness: bytes,
    returning: Collection[bytes] = (),
) -> tasks.Pool:
    """Return a proof's pool, with the verifiers that are on its board, and those ``returning`` to it."""
    drawn = [*(audit.verifier for audit in board.audits), *returning]
    replaced = (audit.verifier for audit in board.audits if audit.status == REPLACED)
    gone = frozenset((*replaced, *search_of(state, task_id, board).absent)).difference(returning)
    return verifiers.pool(randomness, drawn, gone)


def _count_wanted(state: State, task_id: bytes, task: Task, board: Board) -> int:
    """Return how many verifiers a draw looks for: those that are missing, if the board has places for them."""
    missing = count_missing(task, board, tasks.options_of(state, task_id))
    return min(missing, len(list_vacant_places(search_of(state, task_id, board), board)))


def _seat_verifiers(
    ctx: Context, task_id: bytes, board: Board, verifiers: tasks.Candidates, drawn: Sequence[bytes], randomness: bytes
) -> Board:
    """Lock the stakes of the ``drawn`` verifiers, and put their audits on the board."""
    if not drawn:
        return board
    task = tasks.require_task(ctx.state, task_id)
    lock = tasks.reservation_of(ctx.state, task, workers.VERIFIER)
    if tasks.options_of(ctx.state, task_id).full_audit:
        shares = shuffle_shares(list_open_shares(task.spec, board), randomness)
    else:
        shares = [board.required] * len(drawn)
    deadline = tasks.accept_by(ctx, task, ACCEPT_AUDIT)
    for verifier, required in zip(drawn, shares, strict=False):
        ctx.consume(CALLS["proofs.beacon_verifier"])
        spare = verifiers.spare(verifier)
        stake = min(lock.stake, spare)
        reserve = min(lock.reserve, spare - stake)
        workers.lock(ctx, verifier, workers.VERIFIER, task_id, stake, reserve)
        place = _take_place(ctx, task_id, board, verifier)
        board = put_audit(ctx, task_id, board, place, Audit.drawn(verifier, required=required, deadline=deadline))
        ctx.deposit(
            VerifierDrawn(task=task_id, verifier=verifier, candidates=verifiers.count(), lock=stake, deadline=deadline)
        )
    return board


def _take_place(ctx: Context, task_id: bytes, board: Board, verifier: bytes) -> int:
    """Return the index for a drawn verifier's audit, and account for the replaced audit that is there, if any."""
    search = search_of(ctx.state, task_id, board)
    place = find_audit(board, verifier)
    if place is None:
        place = list_vacant_places(search, board)[0]
    if place < len(board.audits):
        pay_pot_for(ctx, tasks.require_task(ctx.state, task_id), board.audits[place])
        search = note_overwritten(search, board.audits[place])
    absent = tuple(other for other in search.absent if other != verifier)
    SEARCH_RECORDS.put(ctx.state, task_id, replace(search, absent=absent))
    return place
