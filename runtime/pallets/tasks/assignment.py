"""Assignment: the hooks that draw workers for waiting tasks, and replace solvers that miss a deadline.

A draw takes two visits of `_look_for_worker`. The first finds the task ready, and fixes a future *beacon*, the chain's
randomness (`system.beacon`). The second draws with that beacon. If nobody qualifies, a later beacon is fixed. On a
chain with one author, the beacon is fixed when the task is queued, so one visit can be enough.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.runtime.codec import encode, replace
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, system, transaction_payment, workers
from solvent.runtime.pallets.tasks.accounting import fine_worker
from solvent.runtime.pallets.tasks.candidates import Candidates
from solvent.runtime.pallets.tasks.duties import ACCEPT_TASK, TRAIN
from solvent.runtime.pallets.tasks.inputs import has_data
from solvent.runtime.pallets.tasks.lifecycle import (
    accept_by,
    count_waited,
    drop_solver,
    finish,
    pass_on,
    penalise_solver,
    pool_lifetime,
    put_task,
    retry_after,
)
from solvent.runtime.pallets.tasks.minimum_prices import least_solver_price
from solvent.runtime.pallets.tasks.pool import count_towards_floor, draw_budget
from solvent.runtime.pallets.tasks.reserves import reservation_of, reserves_of
from solvent.runtime.pallets.tasks.spec import compute_task_id
from solvent.runtime.pallets.tasks.storage import (
    ASSIGNED,
    CANCELLED,
    DRAWABLE,
    EXPIRED,
    LOOKS,
    PALLET,
    PASSED,
    POOLED,
    RETRIES,
    TASKS,
    TRAINING,
    TURNS,
    AcceptanceMissed,
    Assigned,
    Cancelled,
    Expired,
    Look,
    MarketFull,
    Task,
    TrainingMissed,
    Turn,
    requirements_of,
)
from solvent.runtime.pallets.workers import presence
from solvent.runtime.pallets.workers.storage import GAS
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

Draw = Callable[[Context, bytes, Task, bytes], bool]
DRAWS: dict[str, Draw] = {}
"""Waiting status -> ``draw(ctx, task_id, task, randomness)``, which returns whether it found a worker. The profiles
pallet registers its own draw here."""
LOOKS_PER_BLOCK = 256
"""The most items of `LOOKS` that one block handles."""
LATER_STAGES: list[DeadlineQueue[Any]] = []
"""The deadline queues of profiles and proofs. Those pallets register them here."""
MAXIMUM_LAG = 32
"""Blocks by which a queue may be behind. Beyond that the market is full, and admits no more work into it."""


def require_market_capacity(ctx: Context) -> None:
    """Raise `MarketFull` if a deadline queue is more than `MAXIMUM_LAG` blocks behind."""
    queues: list[DeadlineQueue[Any]] = [TURNS, blobs.storage.DUES, *LATER_STAGES]
    lag = max(queue.lag(ctx.state, ctx.clock) for queue in queues)
    if lag > MAXIMUM_LAG:
        raise MarketFull(
            f"the network is {lag} blocks behind with its tasks, and accepts new ones at {MAXIMUM_LAG} or "
            "fewer: submit again in a few minutes"
        )


@PALLET.on_upgrade(8)
def let_tasks_wait_a_week(state: State) -> None:
    """Give the tasks that wait for a draw this version's lifetime. Their queued items only make them look sooner."""
    lifetime = pool_lifetime(system.parameters(state))
    queues: list[DeadlineQueue[Any]] = [LOOKS, RETRIES, TURNS]
    for task_id in sorted({item.task for queue in queues for _, item in queue.pending(state)}):
        task = TASKS.get(state, task_id)
        if task is not None and task.status in DRAWS and 0 < task.deadline < task.pooled + lifetime:
            TASKS.put(state, task_id, replace(task, deadline=task.pooled + lifetime))


@PALLET.on_initialize
def process_looks(ctx: Context) -> None:
    """Queue waiting tasks for a draw. Those whose price limit is below every ask are only postponed, which is cheap."""
    market = workers.parameters(ctx.state)
    for item in LOOKS.drain(ctx, LOOKS_PER_BLOCK, market.deadline_weight):
        ctx.consume(CALLS["tasks.look"])
        if ctx.clock < item.deadline and item.limit < workers.lowest_ask(ctx, item.role):
            retry_at = ctx.clock + retry_after(market, count_waited(ctx, item.pooled))
            LOOKS.schedule(ctx.state, min(max(ctx.number, retry_at), item.deadline), item)
        else:
            TURNS.schedule(ctx.state, ctx.clock, Turn(task=item.task, turn=item.turn))


@PALLET.on_initialize
def process_turns(ctx: Context) -> None:
    """Process the tasks that are due: draw workers for waiting ones, and enforce missed deadlines."""
    market = workers.parameters(ctx.state)
    weight_before = ctx.weight
    for item in TURNS.drain(ctx, market.deadlines_per_block, draw_budget(ctx.state)):
        ctx.consume(CALLS["system.stale"])
        task = TASKS.get(ctx.state, item.task)
        if task is None or task.turn != item.turn:
            continue
        if task.status in DRAWS:
            _look_for_worker(ctx, item, task, market)
            continue
        if ctx.clock < task.deadline:  # the item is of a pruned task with the same id
            continue
        ctx.consume(CALLS["tasks.deadline"])
        if task.status == ASSIGNED:
            _on_acceptance_missed(ctx, item.task, task, market)
        elif task.status == TRAINING:
            _on_training_deadline(ctx, item.task, task)
    weight_left = market.deadline_weight - (ctx.weight - weight_before)
    if weight_left > 0:
        _retry(ctx, market, weight_left)


def _on_acceptance_missed(ctx: Context, task_id: bytes, task: Task, market: MarketParameters) -> None:
    """Fine and replace a solver that neither accepted nor declined in time.

    One whose ask cannot be paused is not drawn again, or one outage would bring it fine after fine.
    """
    task, fine = penalise_solver(ctx, task, ACCEPT_TASK.parts(market))
    ctx.deposit(AcceptanceMissed(task=task_id, solver=task.solver, penalty=fine))
    pass_on(ctx, task, ACCEPT_TASK.missed, may_return=presence.is_absent(ctx.state, task.solver, workers.SOLVER))


def _on_training_deadline(ctx: Context, task_id: bytes, task: Task) -> None:
    """Give a solver the time for which it was away, or else replace it."""
    deadline = presence.extend_deadline(ctx, task.solver, task_id)
    if deadline is None:
        on_training_missed(ctx, task_id, task, TRAIN.missed)
    else:
        put_task(ctx.state, task, deadline)


def on_training_missed(ctx: Context, task_id: bytes, task: Task, reason: str) -> None:
    """Fine and replace a solver that registered no proof in time, or fell silent. One that is away uses no attempt."""
    market = workers.parameters(ctx.state)
    is_away = presence.is_overdue(ctx.state, task.solver, workers.SOLVER)
    task, fine = fine_worker(ctx, task, task.solver, TRAIN.parts(market), repays=True)
    ctx.deposit(TrainingMissed(task=task_id, solver=task.solver, penalty=fine))
    if is_away:
        pass_on(ctx, task, reason, may_return=True)
    else:
        drop_solver(ctx, task, reason)


def _retry(ctx: Context, market: MarketParameters, weight: int) -> None:
    """Repeat draws that found nobody, with the weight that is left, so that they never delay new tasks."""
    for item in RETRIES.drain(ctx, market.deadlines_per_block, weight):
        ctx.consume(CALLS["system.stale"])
        task = TASKS.get(ctx.state, item.task)
        if task is not None and task.turn == item.turn:
            _look_for_worker(ctx, Turn(task=item.task, turn=item.turn), task, market)


def next_draw(ctx: Context, market: MarketParameters, waited: int) -> int:
    """Return the block whose beacon repeats a draw that found nobody."""
    retry_at = ctx.clock + retry_after(market, waited)
    return max(ctx.number, retry_at - system.beacon_due(ctx.state, 0))


def _look_for_worker(ctx: Context, item: Turn, task: Task, market: MarketParameters) -> None:
    """Advance a waiting task by one step: let it wait, end it, fix its beacon, or draw its worker.

    Holders decide when its data are placed, and a verifier may decide whether there are enough verifiers. The beacon is
    fixed only once both hold (`DRAWABLE`), so that neither can choose a beacon by waiting.
    """
    state = ctx.state
    data_status = blobs.PLACED if has_data(state, item.task) else blobs.status(state, item.task)
    if data_status != blobs.PLACED:
        DRAWABLE.delete(state, item.task)
    is_over = ctx.clock >= task.deadline or data_status == blobs.FAILED
    wait_until = 0 if is_over else _wait_until(ctx, item.task, task, data_status)
    if wait_until:
        TURNS.schedule(state, min(wait_until, task.deadline), item)
        return
    ctx.consume(CALLS["tasks.deadline"])
    role = workers.SOLVER if task.status == POOLED else workers.VERIFIER
    if ctx.clock >= task.deadline:
        _, refund = finish(ctx, task, EXPIRED)
        ctx.deposit(Expired(task=item.task, refund=refund))
    elif data_status == blobs.FAILED:
        _, refund = finish(ctx, task, CANCELLED)
        ctx.deposit(Cancelled(task=item.task, refund=refund))
    elif not DRAWABLE.contains(state, item.task) or not workers.STAKES[role].remembers(state, task.since):
        # No beacon is fixed yet, or the stakes that belong to it have been pruned.
        _draw_later(ctx, item.task, task, ctx.number, LOOKS)
    else:
        randomness = system.beacon(state, task.since, b"assignment", encode((item.task, task.attempt)))
        if randomness is not None and DRAWS[task.status](ctx, item.task, task, randomness):
            DRAWABLE.delete(state, item.task)
        else:
            next_since = min(next_draw(ctx, market, count_waited(ctx, task.pooled)), task.deadline - 1)
            _draw_later(ctx, item.task, task, next_since, RETRIES)


def _wait_until(ctx: Context, task_id: bytes, task: Task, data_status: str) -> int:
    """Return the clock height until which a task waits for its data, its beacon, or room for its proof; else 0."""
    state = ctx.state
    if data_status != blobs.PLACED:
        placement = blobs.PLACEMENTS.get(state, task_id)
        committee_draw = system.beacon_due(state, placement.since if placement else ctx.clock)
        return max(
            committee_draw, ctx.clock + max(retry_after(workers.parameters(state), count_waited(ctx, task.pooled)), 1)
        )
    if not DRAWABLE.contains(state, task_id):
        return 0
    if ctx.clock < system.beacon_due(state, task.since):
        return system.beacon_due(state, task.since)
    # While later stages are behind, no more tasks are sent their way.
    is_full = task.status == POOLED and any(queue.lag(state, ctx.clock) > MAXIMUM_LAG for queue in LATER_STAGES)
    return ctx.clock + MAXIMUM_LAG if is_full else 0


def _draw_later(ctx: Context, task_id: bytes, task: Task, since: int, queue: DeadlineQueue[Look]) -> None:
    """Fix the beacon after block ``since`` for a task's draw. If it lacks verifiers, look again later instead."""
    state = ctx.state
    look_at = system.beacon_due(ctx.state, since)
    # On a chain with one author, `_draw_solver` checks the verifiers instead.
    is_checked_now = task.status == POOLED and not system.has_one_author(state)
    needed_verifiers = find_needed_verifiers(ctx, task) if is_checked_now else ()
    if needed_verifiers is None:
        DRAWABLE.delete(state, task_id)
        look_at = max(look_at, ctx.clock + retry_after(workers.parameters(state), count_waited(ctx, task.pooled)))
        put_task(state, task, task.deadline, look_at, RETRIES)
    else:
        DRAWABLE.put(state, task_id, needed_verifiers)
        put_task(state, replace(task, since=since), task.deadline, look_at, queue)


def _draw_solver(ctx: Context, task_id: bytes, task: Task, randomness: bytes) -> bool:
    """Assign a pooled task, and return whether a solver was found."""
    needed = find_needed_verifiers(ctx, task) if system.has_one_author(ctx.state) else DRAWABLE.get(ctx.state, task_id)
    if needed is None:
        return False
    passed = PASSED.get(ctx.state, task_id) or ()
    solvers = find_solvers(ctx, task, (*needed, *passed))
    choice = solvers.auction(randomness)
    if choice is None and passed:
        choice = find_solvers(ctx, task, needed).auction(randomness)
    if choice is None:
        return False
    reservation = reservation_of(ctx.state, task, workers.SOLVER)
    deadline = accept_by(ctx, task, ACCEPT_TASK)
    workers.lock(ctx, choice.account, workers.SOLVER, task_id, reservation.stake, reservation.reserve)
    GAS.put(ctx.state, (choice.account, task_id), task.estimate.gas)
    # A tiny task must still cover its solver's costs, as far as the price limit allows.
    price = max(choice.price, min(_least_price(ctx.state, task), task.spec.price_limit))
    assigned = replace(task, status=ASSIGNED, attempt=task.attempt + 1, solver=choice.account, price=price)
    put_task(ctx.state, assigned, deadline)
    ctx.deposit(
        Assigned(
            task=task_id,
            solver=choice.account,
            attempt=assigned.attempt,
            candidates=solvers.count(),
            price=price,
            lock=reservation.stake,
            deadline=deadline,
        )
    )
    return True


DRAWS[POOLED] = _draw_solver


def weigh_draw_check(state: State, name: bytes) -> int:
    """Return the weight of `is_being_drawn` for the task with the id ``name``, in nanoseconds."""
    task = TASKS.get(state, name)
    if task is None or task.status != POOLED or system.has_one_author(state):
        return 0
    return 2 * workers.draw_weight(state, workers.SOLVER)


def is_being_drawn(ctx: Context, name: bytes, task: Task) -> bool:
    """Return whether anybody can already compute which of several solvers a task is about to get.

    With several validators, a beacon is public before the draw, which waits until the beacon's blocks are final.
    """
    state = ctx.state
    needed = DRAWABLE.get(ctx.state, name)
    if needed is None or task.status != POOLED or system.has_one_author(state):
        return False
    is_known = system.NUMBER.get(state) >= system.beacon_due(state, task.since)
    return has_data(state, name) and is_known and len(find_solvers(ctx, task, needed).draw(name, 2)) > 1


def _least_price(state: State, task: Task) -> int:
    """Return the price per gas at which a task covers its solver's transaction fees and holders' fees."""
    prices = system.parameters(state).fees
    multiplier = transaction_payment.MULTIPLIER.get(state)
    return least_solver_price(task.spec, task.estimate, prices, multiplier, reserves_of(state, task).demands)


def find_solvers(ctx: Context, task: Task, others: tuple[bytes, ...]) -> Candidates:
    """Return the solvers that have no other role on the task, and are none of these ``others``."""
    barred = (task.submitter, *task.excluded, *task.reviewers, *others)
    return Candidates(ctx, task, workers.SOLVER, task.since, reservation_of(ctx.state, task, workers.SOLVER), barred)


def find_needed_verifiers(ctx: Context, task: Task) -> tuple[bytes, ...] | None:
    """Return the verifiers that a task cannot do without, and that must therefore not be drawn as its solver.

    Return None if it has too few verifiers, or too little stake in their pool: no solver should train what nobody will
    audit.
    """
    lock = reservation_of(ctx.state, task, workers.VERIFIER)
    count = task.spec.verifiers
    verifiers = Candidates(ctx, task, workers.VERIFIER, ctx.number, lock, (task.submitter, *task.excluded))
    found = verifiers.draw(ctx.parent_hash, count)
    if len(found) < count:
        return None
    if requirements_of(ctx.state, compute_task_id(task.spec)).pool_stake:
        pool = verifiers.pool(ctx.parent_hash)
        if count_towards_floor(pool) < verifiers.required_stake(pool):
            return None
    also_solvers = tuple(who for who in found if workers.WORKERS.contains(ctx.state, (who, workers.SOLVER)))
    if not also_solvers:
        return ()
    has_just_enough = len(verifiers.draw(ctx.parent_hash, count + 1)) == count
    return also_solvers if has_just_enough else ()
