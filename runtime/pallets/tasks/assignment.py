"""The hook that finds workers for the tasks that wait, and sends away solvers that let their time pass."""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.codec import encode, replace
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, groups, system, transaction_payment, workers
from solvent.runtime.pallets.tasks.duties import ACCEPT_TASK, TRAIN
from solvent.runtime.pallets.tasks.flow import accept_by, drop_solver, finish, pass_on, penalise_solver, put_task
from solvent.runtime.pallets.tasks.footprints import with_room
from solvent.runtime.pallets.tasks.money import end_silent
from solvent.runtime.pallets.tasks.needs import needed_rules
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
    Task,
    TrainingMissed,
    Turn,
)
from solvent.runtime.pallets.tasks.wages import least_solver_price
from solvent.runtime.pallets.workers.draws import Ask
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

Draw = Callable[[Context, bytes, Task, bytes], bool]
DRAWS: dict[str, Draw] = {}
"""Status in which a task waits -> what draws the worker it waits for with a random string, and says whether there was
one. Pallets after this one enter themselves."""
LOOKED_AT = 256
"""Tasks that a block looks at which wait for a worker."""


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
        ctx.consume(CALLS["tasks.deadline"])
        task = TASKS.get(ctx.state, item.task)
        if task is None or task.turn != item.turn:
            continue
        if task.status in DRAWS:
            _look_for_worker(ctx, item, task, market)
        elif task.status == ASSIGNED:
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
        ctx.consume(CALLS["tasks.deadline"])
        task = TASKS.get(ctx.state, item.task)
        if task is not None and task.turn == item.turn:
            _look_for_worker(ctx, Turn(item.task, item.turn), task, market)


def retry_after(market: MarketParameters, waited: int) -> int:
    """Blocks until the next look: longer and longer, so that tasks nobody wants cost the chain little."""
    return market.retry_blocks + waited // 16


def _look_for_worker(ctx: Context, item: Turn, task: Task, market: MarketParameters) -> None:
    if ctx.clock >= task.deadline:
        _, refund = finish(ctx, task, EXPIRED)
        ctx.deposit(Expired(item.task, refund))
        return
    if _waits_for_data(ctx, item, task, market):
        return
    randomness = system.beacon(ctx.state, task.since, b"assignment", encode((item.task, task.attempt)))
    if randomness is None:
        TURNS.schedule(ctx.state, ctx.clock + 1, item)
        return
    if not DRAWS[task.status](ctx, item.task, task, randomness):
        _look_again(ctx, task, market, RETRIES)


def _look_again(ctx: Context, task: Task, market: MarketParameters, queue: DeadlineQueue[Look]) -> None:
    again = max(ctx.number, ctx.clock + retry_after(market, ctx.clock - task.pooled))
    put_task(ctx.state, replace(task, since=ctx.number), task.deadline, again, queue)


def _draw_solver(ctx: Context, name: bytes, task: Task, randomness: bytes) -> bool:
    """Assign a task of the pool."""
    ctx.consume(workers.draw_weight(ctx.state, workers.SOLVER) + workers.draw_weight(ctx.state, workers.VERIFIER))
    asks = _candidates(ctx, name, task)
    choice = workers.choose_solver(asks, task.spec.price_limit, randomness)
    if choice is None or not _can_be_audited(ctx, name, task, choice.account):
        return False
    lock, deadline = reservation_of(ctx.state, task, workers.SOLVER), accept_by(ctx, task, ACCEPT_TASK)
    workers.lock(ctx, choice.account, workers.SOLVER, name, *lock)
    price = max(choice.price, min(_least_price(ctx.state, task), task.spec.price_limit))
    drawn = replace(task, status=ASSIGNED, attempt=task.attempt + 1, solver=choice.account, price=price)
    put_task(ctx.state, drawn, deadline)
    figures = (drawn.attempt, len(asks), price, lock.stake, deadline)
    ctx.deposit(Assigned(name, choice.account, *figures))
    return True


DRAWS[POOLED] = _draw_solver


def _is_lot_legible(state: State, task: Task) -> bool:
    """Whether people can compute the lot of a task in the pool. Among several validators they can before the chain
    does, which waits until the blocks behind it are final."""
    last = task.since + system.parameters(state).consensus.beacon_outputs
    return task.status == POOLED and not system.has_one_author(state) and system.NUMBER.get(state) >= last


def weigh_lot(state: State, name: bytes) -> int:
    """Nanoseconds of `is_being_drawn`."""
    task = TASKS.get(state, name)
    if task is None or task.status != POOLED or system.has_one_author(state):
        return 0
    return sum(workers.draw_weight(state, role) for role in workers.ROLES)


def is_being_drawn(ctx: Context, name: bytes, task: Task) -> bool:
    """Whether people can tell which of several solvers a task is about to get."""
    has_data = not blobs.is_on(ctx.state) or blobs.status(ctx.state, name) == blobs.PLACED
    if not has_data or not _is_lot_legible(ctx.state, task):
        return False
    return len(_candidates(ctx, name, task)) > 1 and _can_be_audited(ctx, name, task, b"")


def _least_price(state: State, task: Task) -> int:
    """What a unit of gas has to pay, so that a task costs its solver no more in fees and for holders than it
    brings."""
    prices, multiplier = system.parameters(state).fees, transaction_payment.MULTIPLIER.get(state)
    return least_solver_price(task.estimate, prices, multiplier, reserves_of(state, task).demands)


def _waits_for_data(ctx: Context, item: Turn, task: Task, market: MarketParameters) -> bool:
    """Whether the draw has to wait until holders have the task's data. A task whose data nobody could get is cancelled:
    the submitter has its escrow back, less the listing fee."""
    found = blobs.status(ctx.state, item.task)
    if not blobs.is_on(ctx.state) or found == blobs.PLACED:
        return False
    if found == blobs.FAILED:
        _, refund = finish(ctx, task, CANCELLED)
        ctx.deposit(Cancelled(item.task, refund))
        return True
    _look_again(ctx, task, market, LOOKS)
    return True


def _candidates(ctx: Context, name: bytes, task: Task) -> list[Ask]:
    """Standing asks of solvers that have no other role on the task."""
    barred = (task.submitter, *task.excluded, *task.reviewers)
    limit, lock = task.spec.price_limit, reservation_of(ctx.state, task, workers.SOLVER).total
    rules = needed_rules(ctx.state, name)
    asks = workers.standing_asks(ctx.state, workers.SOLVER, limit, lock, task.since, barred, rules)
    return with_room(ctx.state, name, workers.SOLVER, groups.among(ctx, name, asks))


def _can_be_audited(ctx: Context, name: bytes, task: Task, solver: bytes) -> bool:
    """Whether enough verifiers are there now: no solver should train what nobody will audit."""
    barred = (task.submitter, solver, *task.excluded)
    limit, lock = task.spec.price_limit, reservation_of(ctx.state, task, workers.VERIFIER).total
    rules = needed_rules(ctx.state, name)
    asks = workers.standing_asks(ctx.state, workers.VERIFIER, limit, lock, ctx.number, barred, rules)
    return len(with_room(ctx.state, name, workers.VERIFIER, groups.among(ctx, name, asks))) >= task.spec.verifiers
