"""Pruning: disputes are removed in order a week after they end, and so are demands for states."""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.disputes.clocks import prune_replays
from solvent.runtime.pallets.disputes.models import is_model
from solvent.runtime.pallets.disputes.storage import (
    BEFORE_ANY,
    DEBTORS,
    DEMAND_DUES,
    DEMANDS,
    DISPUTES,
    MOVES,
    NEXT,
    OLDEST,
    PALLET,
    SEALED,
    TASK_REPLAYS,
    VERDICTS,
    Demand,
    DemandDue,
    DemandKey,
)
from solvent.runtime.pallets.tasks.pruning import count_demands_to_check
from solvent.runtime.state import State
from solvent.runtime.sweeps import Sweep
from solvent.runtime.weights import CALLS

OLD: Sweep[DemandKey, Demand] = Sweep(PALLET, DEMANDS)
"""The sweep over the demands of runtime version 1, which pruned none."""


@PALLET.on_initialize
def forget_disputes(ctx: Context) -> None:
    """Prune the oldest expired disputes. An open one holds up the later ones, at most until its clocks run out."""
    state = ctx.state
    oldest = OLDEST.get(state)
    number = oldest
    stop = min(NEXT.get(state), oldest + tasks.SWEPT)
    while number < stop:
        dispute = DISPUTES.get(state, number)
        if dispute is not None and (not dispute.ended or tasks.kept_until(dispute.ended) > ctx.number):
            break
        if dispute is not None:
            prune_replays(ctx, dispute)
            for index in range(dispute.moves):
                MOVES.delete(state, (number, index))
        DISPUTES.delete(state, number)
        VERDICTS.delete(state, number)
        ctx.consume(CALLS["disputes.timeout"])
        number += 1
    if number > oldest:
        OLDEST.put(state, number)


@PALLET.on_initialize
def look_at_old_demands(ctx: Context) -> None:
    """Schedule the pruning of the demands that runtime version 1 kept."""
    for key, demand in OLD.take(ctx.state, tasks.SWEPT):
        ctx.consume(CALLS["disputes.stale"])
        if not demand.open:
            schedule_pruning(ctx, key, demand)


def schedule_pruning(ctx: Context, key: DemandKey, demand: Demand) -> None:
    """Schedule the pruning of a demand that has ended."""
    until = tasks.kept_until(max(demand.deadline, ctx.clock))
    DEMAND_DUES.schedule(ctx.state, until, DemandDue(key=key, placement=demand.placement))


def prune_demand(ctx: Context, key: DemandKey, demand: Demand) -> None:
    """Prune an ended demand once it has expired. While its proof is at stake, it records what was delivered."""
    if ctx.clock < tasks.kept_until(demand.deadline):
        return
    task = tasks.TASKS.get(ctx.state, key.task)
    is_over = task is None or task.status in tasks.OVER or task.attempt != demand.attempt
    if is_over and not is_model(ctx.state, key.task, demand.placement):
        DEMANDS.delete(ctx.state, key)
        SEALED.delete(ctx.state, demand.placement)
        DEBTORS.delete(ctx.state, demand.placement)
    else:
        schedule_pruning(ctx, key, demand)


def _prune_task(state: State, task_id: bytes, task: tasks.Task) -> None:
    """Prune the replay queues of a task's solvers, and detach its demands from their attempts.

    If the task were submitted again, its demands would otherwise count as answered. They stay, so that the ids of their
    placements are not used again.
    """
    for solver in (task.solver, *task.excluded):
        if solver:  # empty if the task has none
            TASK_REPLAYS.delete(state, (task_id, solver))
    for segment in range(1, count_demands_to_check(task) + 1):
        key = DemandKey(task=task_id, segment=segment)
        demand = DEMANDS.get(state, key)
        if demand is not None:
            DEMANDS.put(state, key, replace(demand, attempt=BEFORE_ANY))


tasks.PRUNERS.append(_prune_task)


@PALLET.on_upgrade(2)
def take_over(state: State) -> None:
    """Start the sweep over the demands that runtime version 1 kept."""
    OLD.begin(state)
