"""The transitions of a task's state machine. The package's docstring has them as a table.

Each takes a task, stores its next state, and returns that. Every end goes through `finish`, so the escrow of a task
that is over is always empty.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.codec import replace
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.market_parameters import MarketParameters, parts_of
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, groups, system, treasury, workers
from solvent.runtime.pallets.tasks.accounting import (
    fine_worker,
    pay,
    pot_budget,
)
from solvent.runtime.pallets.tasks.duties import Duty
from solvent.runtime.pallets.tasks.inputs import pay_for_room
from solvent.runtime.pallets.tasks.models import pay_keepers
from solvent.runtime.pallets.tasks.pricing import carried_bytes, data_blocks
from solvent.runtime.pallets.tasks.spec import compute_task_id
from solvent.runtime.pallets.tasks.storage import (
    ASSIGNED,
    CANCELLED,
    CURVES,
    DRAWABLE,
    ENDED,
    EXPIRED,
    FAILED,
    LOCATIONS,
    LOOKS,
    PASSED,
    POOLED,
    PROFILING,
    PROGRESS,
    SETTLED,
    STARTS,
    TASKS,
    TRAINING,
    TURNS,
    WITH_SOLVER,
    Expired,
    Failed,
    Look,
    PaymentRole,
    Pooled,
    ProfileSought,
    Settled,
    StatusChanged,
    Task,
    Turn,
    UnknownTask,
    WrongStatus,
    kept_until,
    options_of,
)
from solvent.runtime.pallets.tasks.terms import terms_of
from solvent.runtime.pallets.tasks.window import compute_window_pay
from solvent.runtime.parameters import Parameters, week_blocks
from solvent.runtime.state import State

Line = Callable[[Context, Task, str, bool], Task]
"""`enter_pool` or `seek_profile`."""
MOST_DECLINED = 64
"""A task that is declined expires if it has this many ``excluded`` and ``reviewers``, without those in `PASSED`."""
MOST_PASSED = 64
"""The most workers in a task's `PASSED`. Beyond that, the earliest counts as new again."""


def require_task(state: State, task: bytes) -> Task:
    """Return the task of that id. Raises `UnknownTask`."""
    found = TASKS.get(state, task)
    if found is None:
        raise UnknownTask(f"task {task.hex()}")
    return found


def require_status(task: Task, *statuses: str) -> None:
    """Raise `WrongStatus` unless the task has one of these statuses."""
    if task.status not in statuses:
        raise WrongStatus(f"the task is {task.status}; this call requires it to be {' or '.join(statuses)}")


def accept_by(ctx: Context, task: Task, duty: Duty) -> int:
    """Return the clock height by which a worker must accept its job, which includes the time to fetch the data."""
    start_bytes = sum(item.size for item in STARTS.get(ctx.state, compute_task_id(task.spec)) or ())
    network = system.parameters(ctx.state)
    return ctx.clock + duty.blocks(network) + data_blocks(task.spec, start_bytes, carried_bytes(network.block))


def lacks_data(ctx: Context, duty: Duty, deadline: int) -> bool:
    """Return whether a worker that declines now has waited for the job's data, for half of its time to accept.

    One that cannot do the job declines at once, and is not asked again.
    """
    return ctx.clock >= deadline - duty.blocks(system.parameters(ctx.state)) // 2


def pool_lifetime(network: Parameters) -> int:
    """Return the blocks for which a task waits for a worker: a week, where blocks measure time."""
    if network.block.instant_finality:
        return network.market.pool_blocks
    return max(network.market.pool_blocks, week_blocks(network))


def retry_after(market: MarketParameters, waited: int) -> int:
    """Return the blocks until the next attempt. The backoff grows, so that unwanted tasks cost the chain little."""
    return market.retry_blocks + waited // 16


def count_waited(ctx: Context, pooled: int) -> int:
    """Return how much of a task's wait since block ``pooled`` counts for its backoff.

    It ends at ``pool_blocks``, so that a worker which is on for some hours a day meets a draw.
    """
    return min(ctx.clock - pooled, workers.parameters(ctx.state).pool_blocks)


def put_task(
    state: State, task: Task, deadline: int | None = None, look: int | None = None, queue: DeadlineQueue[Look] = LOOKS
) -> Task:
    """Store a task with its next turn, which makes all its queued items stale, and schedule its next visit.

    :param deadline: the clock height at which its status times out. Without one, nothing is scheduled.
    :param look: for a task that waits for a worker, the clock height at which ``queue`` visits it, if that is earlier.
    """
    changed = replace(task, turn=task.turn + 1, deadline=deadline or 0)
    task_id = compute_task_id(task.spec)
    TASKS.put(state, task_id, changed)
    if deadline is not None and look is not None:
        role = workers.VERIFIER if task.status == PROFILING else workers.SOLVER
        item = Look(
            task=task_id,
            turn=changed.turn,
            role=role,
            limit=task.spec.price_limit,
            pooled=task.pooled,
            deadline=deadline,
        )
        queue.schedule(state, min(deadline, look), item)
    elif deadline is not None:
        TURNS.schedule(state, deadline, Turn(task=task_id, turn=changed.turn))
    return changed


def seek_profile(ctx: Context, task: Task, reason: str, goes_on: bool = False) -> Task:
    """Let a tolerant task wait for a verifier that measures its noise, before any solver may be drawn."""
    waiting = _queue_for_draw(ctx, replace(task, status=PROFILING, price=task.spec.price_limit), goes_on)
    ctx.deposit(ProfileSought(task=compute_task_id(task.spec), reason=reason, deadline=waiting.deadline))
    return waiting


def enter_pool(ctx: Context, task: Task, reason: str, goes_on: bool = False) -> Task:
    """Let a task wait for a solver, and discard the progress that an earlier one reported."""
    task_id = compute_task_id(task.spec)
    PROGRESS.delete(ctx.state, task_id)
    CURVES.delete(ctx.state, task_id)
    waiting = _queue_for_draw(ctx, replace(task, status=POOLED, solver=b"", price=0), goes_on)
    ctx.deposit(Pooled(task=task_id, attempt=task.attempt, reason=reason, deadline=waiting.deadline))
    return waiting


def _queue_for_draw(ctx: Context, task: Task, goes_on: bool) -> Task:
    """Queue a task for a draw, and start the time after which it expires.

    :param goes_on: whether its earlier wait goes on instead. Workers can pass a task over again and again, so that must
        not prolong its life, and from the second time on it backs off like a draw that finds nobody.
    """
    task_id = compute_task_id(task.spec)
    network = system.parameters(ctx.state)
    if system.has_one_author(ctx.state):
        # A single author chooses every beacon anyway, so the beacon of this block will do.
        DRAWABLE.put(ctx.state, task_id, ())
    # Counted from the block number: the time begins when the clock, which may be far behind, reaches this block.
    pooled = task.pooled if goes_on else ctx.number
    deadline = max(pooled + pool_lifetime(network), ctx.number + 1)
    look = ctx.number
    if goes_on and PASSED.contains(ctx.state, task_id):
        look = max(look, ctx.clock + retry_after(network.market, count_waited(ctx, pooled)))
    return put_task(ctx.state, replace(task, since=ctx.number, pooled=pooled), deadline, look)


def wait_again(ctx: Context, task: Task, who: bytes, line: Line, reason: str) -> Task:
    """Requeue a task that a worker has declined for good, or let it expire after `MOST_DECLINED` such workers.

    Expiry costs the submitter the listing fee, and rivals need that many bonds to cause it.
    """
    task_id = compute_task_id(task.spec)
    passed = _list_passed(ctx.state, task_id, who)
    if passed:
        PASSED.put(ctx.state, task_id, passed)
    else:
        PASSED.delete(ctx.state, task_id)
    if sum(account not in passed for account in (*task.excluded, *task.reviewers)) < MOST_DECLINED:
        return line(ctx, task, reason, False)
    expired, refund = finish(ctx, task, EXPIRED)
    ctx.deposit(Expired(task=task_id, refund=refund))
    return expired


def pass_over(ctx: Context, task: Task, who: bytes, line: Line, reason: str, accepted: bool = False) -> Task:
    """Requeue a task whose worker was away or lacked the data. It may be drawn again if nobody else qualifies.

    :param accepted: whether the worker had accepted the job, which ended the task's earlier wait.
    """
    task_id = compute_task_id(task.spec)
    waiting = line(ctx, task, reason, not accepted)
    PASSED.put(ctx.state, task_id, (*_list_passed(ctx.state, task_id, who), who)[-MOST_PASSED:])
    return waiting


def _list_passed(state: State, task_id: bytes, but: bytes) -> tuple[bytes, ...]:
    return tuple(account for account in PASSED.get(state, task_id) or () if account != but)


def drop_solver(ctx: Context, task: Task, reason: str) -> Task:
    """End this attempt: unlock and exclude its solver. The task is pooled again, or fails after its last attempt."""
    workers.unlock(ctx, task.solver, compute_task_id(task.spec))
    changed = replace(task, excluded=(*task.excluded, task.solver))
    if task.attempt >= workers.parameters(ctx.state).maximum_attempts:
        return fail(ctx, changed, reason)
    return enter_pool(ctx, changed, reason)


def pass_on(ctx: Context, task: Task, reason: str, may_return: bool) -> Task:
    """Unlock a solver that has no proof, and draw another. This does not count as an attempt.

    The next solver gets the same `Task.attempt`, under which only proofs store anything.

    :param may_return: whether it was away or lacked the data. Otherwise it is excluded.
    """
    workers.unlock(ctx, task.solver, compute_task_id(task.spec))
    changed = replace(task, attempt=task.attempt - 1)
    if may_return:
        return pass_over(ctx, changed, task.solver, enter_pool, reason, accepted=task.status == TRAINING)
    return wait_again(ctx, replace(changed, excluded=(*task.excluded, task.solver)), task.solver, enter_pool, reason)


def penalise_solver(ctx: Context, task: Task, parts: int) -> tuple[Task, int]:
    """Fine a solver ``parts`` of its fee for a missed deadline. Returns the task and the fine."""
    return fine_worker(ctx, task, task.solver, parts)


def set_status(ctx: Context, task: Task, status: str) -> Task:
    """Set a task to proved, auditing or disputed. In these statuses, the proofs pallet keeps the deadlines."""
    if task.status == status:
        return task
    ctx.deposit(StatusChanged(task=compute_task_id(task.spec), before=task.status, after=status))
    return put_task(ctx.state, replace(task, status=status))


def finish(ctx: Context, task: Task, status: str) -> tuple[Task, int]:
    """End a task with a final ``status``, unlock its solver and empty its escrow. Return the task and the refund."""
    task_id = compute_task_id(task.spec)
    if task.status in WITH_SOLVER:
        workers.unlock(ctx, task.solver, task_id, completed=status == SETTLED)
    failed_before_proof = status == FAILED and task.status in (ASSIGNED, TRAINING)
    if status in (CANCELLED, EXPIRED) or failed_before_proof:
        # Every node has run this task's draws, so filling the queues must not be free.
        task = pay(ctx, task, treasury.ACCOUNT, PaymentRole.LISTING, min(task.estimate.listing_fee, task.escrow))
    if status in (CANCELLED, EXPIRED):
        task = pay_for_room(ctx, task_id, task)
    blobs.release(ctx, task_id)
    for stored in (DRAWABLE, LOCATIONS, PASSED, STARTS):
        stored.delete(ctx.state, task_id)
    refund = task.escrow
    task = pay(ctx, task, task.submitter, PaymentRole.REFUND, refund)
    ended = put_task(ctx.state, replace(task, status=status))
    ENDED.schedule(ctx.state, kept_until(ctx.clock), Turn(task=task_id, turn=ended.turn))
    return ended, refund


def fail(ctx: Context, task: Task, reason: str) -> Task:
    """End a task without a model, and refund the rest of its escrow."""
    failed, refund = finish(ctx, task, FAILED)
    ctx.deposit(Failed(task=compute_task_id(task.spec), reason=reason, refund=refund))
    return failed


def settle(
    ctx: Context,
    task: Task,
    audits: list[tuple[bytes, int]],
    final_root: bytes,
    witnessed: int | None = None,
    due: int = 0,
) -> Task:
    """Pay for a proof that stood, and end the task.

    :param audits: each verifier that is paid, and the gas that it replayed.
    :param witnessed: the gas that verifiers' witnesses cover, which sets the jackpot pool's share; by default that of
        all audits.
    :param due: the least that the jackpot pool is owed for the jackpots that were offered, also on the audits of
        verifiers that left.
    """
    task_id = compute_task_id(task.spec)
    options = options_of(ctx.state, task_id)
    estimate = task.estimate
    jackpot_budget = pot_budget(task)  # derived from the escrow, so it must precede the payments

    solver_paid = estimate.gas * task.price
    solver_window_pay = compute_window_pay(options, estimate.solver_lock, estimate.listing_fee)
    # A private task that waited a week for its audit has paid the fee already (`proofs.overdue`).
    paid_before = sum(payment.amount for payment in task.payments if payment.role == PaymentRole.SOLVER)
    task = pay(ctx, task, task.solver, workers.SOLVER, solver_paid - paid_before + solver_window_pay)

    verifier_window_pay = compute_window_pay(options, estimate.verifier_lock, estimate.listing_fee)
    verifiers_paid = 0
    for verifier, gas in audits:
        audit_fee = gas * task.spec.price_limit
        task = pay(ctx, task, verifier, workers.VERIFIER, audit_fee + verifier_window_pay)
        verifiers_paid += audit_fee

    market = terms_of(ctx.state, task_id)
    treasury_share = parts_of(solver_paid + verifiers_paid, market.treasury_share)
    task = pay(ctx, task, treasury.ACCOUNT, PaymentRole.TREASURY, min(treasury_share, task.escrow))

    witnessed_fees = verifiers_paid if witnessed is None else witnessed * task.spec.price_limit
    # A private task has no jackpots, which its workers could collect for each other (`groups.readers`).
    jackpot_share = 0 if groups.is_private(ctx.state, task_id) else parts_of(witnessed_fees, market.jackpot_share)
    jackpot_share = min(max(jackpot_share, due), jackpot_budget)
    task = pay(ctx, task, treasury.POT, PaymentRole.JACKPOT, min(jackpot_share, task.escrow))

    task = pay_keepers(ctx, task)
    settled, refund = finish(ctx, replace(task, final_root=final_root), SETTLED)
    ctx.deposit(
        Settled(
            task=task_id,
            solver=task.solver,
            final_root=final_root,
            solver_paid=solver_paid,
            verifiers_paid=verifiers_paid,
            treasury_paid=treasury_share,
            jackpot_paid=jackpot_share,
            refund=refund,
        )
    )
    return settled
