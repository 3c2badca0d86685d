"""Whether a task's inputs are with machines that stay on. No worker is drawn before (`placing`)."""

from __future__ import annotations

from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, system
from solvent.runtime.pallets.tasks.accounting import pay
from solvent.runtime.pallets.tasks.models import MODELS
from solvent.runtime.pallets.tasks.storage import POOLED, PROFILING, TASKS, TURNS, PaymentRole, Task, Turn
from solvent.runtime.parameters import week_blocks
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

KEEPING_SINCE = 8
"""The first runtime version in which validators keep the data of a network without holders."""


def needs_placement(state: State, task_id: bytes) -> bool:
    """Return whether a task's data must be placed. Without holders, those of a task from before `KEEPING_SINCE` need
    not: its submitter's client does not know of that."""
    return blobs.is_on(state) or (blobs.places_data(state) and MODELS.contains(state, task_id))


def has_data(state: State, task_id: bytes) -> bool:
    """Return whether a task's data are placed and room for its model is reserved, or the task needs neither."""
    return not needs_placement(state, task_id) or blobs.status(state, task_id) == blobs.PLACED


def pay_for_room(ctx: Context, task_id: bytes, task: Task) -> Task:
    """Pay those who have kept room for a model that never came: the model's fee for a week, or a part for less.

    Otherwise tasks that nobody can take would fill every store for their listing fees.
    """
    model = MODELS.get(ctx.state, task_id)
    placement = blobs.PLACEMENTS.get(ctx.state, task_id)
    if model is None or placement is None or placement.status != blobs.PLACED:
        return task
    network = system.parameters(ctx.state)
    week = week_blocks(network)
    fee = model.fee * min(max(ctx.number - placement.since, 0), week) // week
    signers = [seat.holder for seat in placement.seats if seat.signed]
    share = fee // max(len(signers), blobs.COMMITTEES * network.blobs.committee)
    for signer in signers if share else ():
        ctx.consume(CALLS["balances.transfer"])
        task = pay(ctx, task, signer, PaymentRole.STORAGE, min(share, task.escrow))
    return task


def _wake_task(ctx: Context, placement_id: bytes) -> None:
    """Look at a task as soon as its data are placed. After a long wait, its next turn would be hours away."""
    ctx.consume(CALLS["system.stale"])
    task = TASKS.get(ctx.state, placement_id)
    if task is not None and task.status in (PROFILING, POOLED) and task.deadline:
        TURNS.schedule(ctx.state, ctx.clock, Turn(task=placement_id, turn=task.turn))


blobs.ON_DECIDED.append(_wake_task)
