"""Whether a task's inputs are with machines that stay on. No worker is drawn before (`placing`)."""

from __future__ import annotations

from solvent.runtime.pallets.tasks.models import MODELS

from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs
from solvent.runtime.pallets.tasks.storage import POOLED, PROFILING, TASKS, TURNS, Turn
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


def _wake_task(ctx: Context, placement_id: bytes) -> None:
    """Look at a task as soon as its data are placed. After a long wait, its next turn would be hours away."""
    ctx.consume(CALLS["system.stale"])
    task = TASKS.get(ctx.state, placement_id)
    if task is not None and task.status in (PROFILING, POOLED) and task.deadline:
        TURNS.schedule(ctx.state, ctx.clock, Turn(task=placement_id, turn=task.turn))


blobs.ON_DECIDED.append(_wake_task)
