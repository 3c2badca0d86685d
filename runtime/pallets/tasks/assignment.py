"""The hook that finds workers for the tasks that wait, and sends away solvers that let their time pass."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.runtime.codec import encode, replace
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, system, transaction_payment, workers
from solvent.runtime.pallets.tasks.candidates import Candidates
from solvent.runtime.pallets.tasks.duties import ACCEPT_TASK, TRAIN
from solvent.runtime.pallets.tasks.flow import accept_by, drop_solver, finish, pass_on, penalise_solver, put_task
from solvent.runtime.pallets.tasks.money import end_silent
from solvent.runtime.pallets.tasks.reserves import reservation_of, reserves_of
from solvent.runtime.pallets.tasks.storage import (
    ASSIGNED,
    CANCELLED,
    EXPIRED,
    LOOKS,
    PALLET,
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
)
from solvent.runtime.pallets.tasks.wages import least_solver_price
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

Draw = Callable[[Context, bytes, Task, bytes], bool]
DRAWS: dict[str, Draw] = {}
"""Status in which a task waits -> what draws the worker it waits for with a random string, and says whether there was
one. Pallets after this one enter themselves."""
LOOKED_AT = 256
"""Tasks that a block looks at which wait for a worker."""
LATER_STAGES: list[DeadlineQueue[Any]] = []
"""The queues of profiles and proofs, which pallets after this one enter."""
MAXIMUM_LAG = 32
"""Blocks by which a queue may be behind. Beyond that the market is full, and admits no more work into it."""


def require_room(ctx: Context) -> None:
    """Raises `MarketFull` while the chain is behind with the tasks that it has."""
    queues: list[DeadlineQueue[Any]] = [TURNS, blobs.storage.DUES, *LATER_STAGES]
    lag = max(queue.lag(ctx.state, ctx.clock) for queue in queues)
    if lag > MAXIMUM_LAG:
        raise MarketFull(
            f"the network is {lag} blocks behind with the tasks that it has, and takes new ones at {MAXIMUM_LAG} or "
            "fewer: submit again in a few minutes"
        )


@PALLET.on_initialize
def process_looks(ctx: Context) -> None:
    """Have a worker drawn for each task that waits, but for those that nobody does for what they pay. A crowd of these
    takes next to no time from the others."""
    market = workers.parameters(ctx.state)
    for item in LOOKS.drain(ctx, LOOKED_AT, market.deadline_weight):
        ctx.consume(CALLS["tasks.look"])
        if ctx.clock < item.deadline and item.limit < workers.lowest_ask(ctx, item.role):
            again = ctx.clock + retry_after(market, ctx.clock - item.pooled)
            LOOKS.schedule(ctx.state, min(max(ctx.number, again), item.deadline), item)
        else:
            TURNS.schedule(ctx.state, ctx.clock, Turn(item.task, item.turn))


@PALLET.on_initialize
def process_turns(ctx: Context) -> None:
    """Look at the tasks that are due: assign those in the pool, end what timed out."""
    market, before = workers.parameters(ctx.state), ctx.weight
    for item in TURNS.drain(ctx, market.deadlines_per_block, market.deadline_weight):
        ctx.consume(CALLS["system.stale"])
        task = TASKS.get(ctx.state, item.task)
        if task is None or task.turn != item.turn:
            continue
        if task.status in DRAWS:
            _look_for_worker(ctx, item, task, market)
            continue
        ctx.consume(CALLS["tasks.deadline"])
        if task.status == ASSIGNED:
            task, taken = penalise_solver(ctx, task, ACCEPT_TASK.parts(market))
            ctx.deposit(AcceptanceMissed(item.task, task.solver, taken))
            # Where holders keep the data, nobody but the solver is at fault: rivals cannot use up a task's attempts.
            is_to_be_had = blobs.status(ctx.state, item.task) == blobs.PLACED
            (pass_on if is_to_be_had else drop_solver)(ctx, task, ACCEPT_TASK.missed)
        elif task.status == TRAINING:
            task, taken = end_silent(ctx, task, task.solver, TRAIN.parts(market), repays=True)
            ctx.deposit(TrainingMissed(item.task, task.solver, taken))
            drop_solver(ctx, task, TRAIN.missed)
    if (left := market.deadline_weight - (ctx.weight - before)) > 0:
        _retry(ctx, market, left)


def _retry(ctx: Context, market: MarketParameters, weight: int) -> None:
    """Draw again where nobody was found, in the time that is left. Whatever keeps workers from a crowd of tasks, such
    as too many verifiers or too large a stake, each of them is in the way of new tasks once."""
    for item in RETRIES.drain(ctx, market.deadlines_per_block, weight):
        ctx.consume(CALLS["system.stale"])
        task = TASKS.get(ctx.state, item.task)
        if task is not None and task.turn == item.turn:
            _look_for_worker(ctx, Turn(item.task, item.turn), task, market)


def retry_after(market: MarketParameters, waited: int) -> int:
    """Blocks until the next look: longer and longer, so that tasks nobody wants cost the chain little."""
    return market.retry_blocks + waited // 16


def next_draw(ctx: Context, market: MarketParameters, waited: int) -> int:
    """The block whose beacon draws again after a draw has found nobody: one that is due when the next look is."""
    again = ctx.clock + retry_after(market, waited)
    return max(ctx.number, again - system.beacon_due(ctx.state, 0))


def _look_for_worker(ctx: Context, item: Turn, task: Task, market: MarketParameters) -> None:
    """Draw if the task is ready for it. Holders decide when its data are placed, and a verifier may decide whether
    there are enough verifiers. So the beacon is one after both hold; meanwhile ``since`` is the task's deadline."""
    state, placed = ctx.state, blobs.status(ctx.state, item.task) if blobs.is_on(ctx.state) else blobs.PLACED
    is_over = ctx.clock >= task.deadline or placed == blobs.FAILED
    wait = 0 if is_over else _wait_until(ctx, item.task, task, placed)
    if wait:
        TURNS.schedule(state, min(wait, task.deadline), item)
        return
    ctx.consume(CALLS["tasks.deadline"])
    role = workers.SOLVER if task.status == POOLED else workers.VERIFIER
    if ctx.clock >= task.deadline:
        ctx.deposit(Expired(item.task, finish(ctx, task, EXPIRED)[1]))
    elif placed == blobs.FAILED:
        ctx.deposit(Cancelled(item.task, finish(ctx, task, CANCELLED)[1]))
    elif placed != blobs.PLACED:
        put_task(state, replace(task, since=task.deadline), task.deadline, ctx.clock + 1)
    elif task.since == task.deadline or not workers.STAKES[role].remembers(state, task.since):
        _draw_later(ctx, task, market, ctx.number, LOOKS)
    else:
        randomness = system.beacon(state, task.since, b"assignment", encode((item.task, task.attempt)))
        if randomness is None or not DRAWS[task.status](ctx, item.task, task, randomness):
            again = min(next_draw(ctx, market, ctx.clock - task.pooled), task.deadline - 1)
            _draw_later(ctx, task, market, again, RETRIES)


def _wait_until(ctx: Context, name: bytes, task: Task, placed: str) -> int:
    """The clock height until which a task just waits: for its data, its beacon, or room for its proof; else 0."""
    state = ctx.state
    if task.since == task.deadline:
        if placed == blobs.PLACED:
            return 0
        placement = blobs.PLACEMENTS.get(state, name)
        drawn = system.beacon_due(state, placement.since if placement else ctx.clock)
        return max(drawn, ctx.clock + max(retry_after(workers.parameters(state), ctx.clock - task.pooled), 1))
    if placed != blobs.PLACED:
        return 0
    if ctx.clock < system.beacon_due(state, task.since):
        return system.beacon_due(state, task.since)
    is_full = task.status == POOLED and any(queue.lag(state, ctx.clock) > MAXIMUM_LAG for queue in LATER_STAGES)
    return ctx.clock + MAXIMUM_LAG if is_full else 0


def _draw_later(ctx: Context, task: Task, market: MarketParameters, since: int, queue: DeadlineQueue[Look]) -> None:
    """Draw by the beacon after block ``since``, unless the task still lacks verifiers."""
    look = system.beacon_due(ctx.state, since)
    is_checked_now = task.status == POOLED and not system.has_one_author(ctx.state)
    if is_checked_now and not _can_be_audited(ctx, task, b"", ctx.parent_hash):
        since, queue = task.deadline, RETRIES
        look = max(look, ctx.clock + retry_after(market, ctx.clock - task.pooled))
    put_task(ctx.state, replace(task, since=since), task.deadline, look, queue)


def _was_checked(state: State, task: Task) -> bool:
    """Whether `_draw_later` found enough verifiers before the beacon was known."""
    return task.since != task.pooled and not system.has_one_author(state)


def _draw_solver(ctx: Context, name: bytes, task: Task, randomness: bytes) -> bool:
    """Assign a task of the pool."""
    solvers = _solvers(ctx, task)
    choice = solvers.auction(randomness)
    if choice is None:
        return False
    needs_check = not _was_checked(ctx.state, task) or workers.WORKERS.contains(ctx.state, (choice.account, "verifier"))
    if needs_check and not _can_be_audited(ctx, task, choice.account, randomness):
        return False
    lock, deadline = reservation_of(ctx.state, task, workers.SOLVER), accept_by(ctx, task, ACCEPT_TASK)
    workers.lock(ctx, choice.account, workers.SOLVER, name, *lock)
    price = max(choice.price, min(_least_price(ctx.state, task), task.spec.price_limit))
    drawn = replace(task, status=ASSIGNED, attempt=task.attempt + 1, solver=choice.account, price=price)
    put_task(ctx.state, drawn, deadline)
    figures = (drawn.attempt, solvers.count(), price, lock.stake, deadline)
    ctx.deposit(Assigned(name, choice.account, *figures))
    return True


DRAWS[POOLED] = _draw_solver


def _is_lot_legible(state: State, task: Task) -> bool:
    """Whether people can compute the lot of a task in the pool. Among several validators they can before the chain
    does, which waits until the blocks behind it are final."""
    last = system.beacon_due(state, task.since)
    return task.status == POOLED and not system.has_one_author(state) and system.NUMBER.get(state) >= last


def weigh_lot(state: State, name: bytes) -> int:
    """Nanoseconds that a call pays for `is_being_drawn`."""
    task = TASKS.get(state, name)
    if task is None or task.status != POOLED or system.has_one_author(state):
        return 0
    return sum(workers.draw_weight(state, role) for role in workers.ROLES)


def is_being_drawn(ctx: Context, name: bytes, task: Task) -> bool:
    """Whether people can tell which of several solvers a task is about to get."""
    has_data = not blobs.is_on(ctx.state) or blobs.status(ctx.state, name) == blobs.PLACED
    if not has_data or not _is_lot_legible(ctx.state, task):
        return False
    has_choice = len(_solvers(ctx, task).draw(name, 2)) > 1
    return has_choice and (_was_checked(ctx.state, task) or _can_be_audited(ctx, task, b"", name))


def _least_price(state: State, task: Task) -> int:
    """What a unit of gas has to pay, so that a task costs its solver no more in fees and for holders than it
    brings."""
    prices, multiplier = system.parameters(state).fees, transaction_payment.MULTIPLIER.get(state)
    return least_solver_price(task.estimate, prices, multiplier, reserves_of(state, task).demands)


def _solvers(ctx: Context, task: Task) -> Candidates:
    """The solvers that have no other role on the task."""
    barred, lock = (task.submitter, *task.excluded, *task.reviewers), reservation_of(ctx.state, task, workers.SOLVER)
    return Candidates(ctx, task, workers.SOLVER, task.since, lock, barred)


def _can_be_audited(ctx: Context, task: Task, solver: bytes, randomness: bytes) -> bool:
    """Whether enough verifiers are there now: no solver should train what nobody will audit."""
    barred, lock = (task.submitter, solver, *task.excluded), reservation_of(ctx.state, task, workers.VERIFIER)
    verifiers = Candidates(ctx, task, workers.VERIFIER, ctx.number, lock, barred)
    return len(verifiers.draw(randomness, task.spec.verifiers)) == task.spec.verifiers
