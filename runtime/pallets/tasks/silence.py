"""Replacing a solver that falls silent while it trains (`workers.presence`), at the fine for a missed proof.

It keeps the task until its deadline if nobody else could train it. An outage would otherwise cost it a fine for a task
that waits for its return anyway.
"""

from __future__ import annotations

from functools import partial

from solvent.runtime.codec import replace
from solvent.runtime.deadlines import Cursor, DeadlineQueue
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system, workers
from solvent.runtime.pallets.tasks.assignment import find_needed_verifiers, find_solvers, on_training_missed
from solvent.runtime.pallets.tasks.candidates import build_dry_run
from solvent.runtime.pallets.tasks.inputs import has_data
from solvent.runtime.pallets.tasks.storage import PALLET, TASKS, TRAINING, Task
from solvent.runtime.pallets.workers import presence
from solvent.runtime.pallets.workers.presence import Silence, SilenceCheck
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

SILENCE_CHECKS: DeadlineQueue[SilenceCheck] = DeadlineQueue(PALLET, "silence_checks", SilenceCheck)
"""The solvers to look at. They have their own queue, so that they delay no draw or deadline."""


@PALLET.on_upgrade(7)
def start_silence_checks(state: State) -> None:
    """Start the queue at the current clock height. Trainings that have begun keep their deadlines."""
    SILENCE_CHECKS.cursor.put(state, Cursor(block=system.CLOCK.get(state), index=0))


@PALLET.on_initialize
def replace_silent_solvers(ctx: Context) -> None:
    """Fine and drop the solvers that have been silent for too long, if others can take their tasks."""
    for check in presence.drain_checks(ctx, SILENCE_CHECKS):
        task = _find_training(ctx.state, check.task)
        if task is None:
            continue
        silence = find_silence(ctx.state, check.task)
        if presence.decide_replacement(ctx.clock, silence, partial(_seek_replacement, ctx, check.task, task)):
            ctx.consume(CALLS["tasks.deadline"])
            on_training_missed(ctx, check.task, task, presence.FELL_SILENT)
        else:
            presence.schedule_check(ctx, SILENCE_CHECKS, check)


def watch_solver(ctx: Context, task_id: bytes, solver: bytes) -> None:
    """Watch a solver that begins to train."""
    patience = workers.parameters(ctx.state).verdict_blocks // 2
    presence.start_watch(ctx, SILENCE_CHECKS, solver, workers.SOLVER, task_id, patience)


def find_silence(state: State, task_id: bytes) -> Silence | None:
    """Return the silence of a task's solver, or None unless it should be training and is silent."""
    task = _find_training(state, task_id)
    if task is None:
        return None
    return presence.find_silence(state, task.solver, task_id, task.deadline, is_replaceable=True)


def has_replacement(state: State, task_id: bytes) -> bool:
    """Return whether another solver could take over a task in training, if it answers a roll call. For clients."""
    task = _find_training(state, task_id)
    return task is not None and _seek_replacement(build_dry_run(state), task_id, task, seen_since=0)


def _find_training(state: State, task_id: bytes) -> Task | None:
    task = TASKS.get(state, task_id)
    return task if task is not None and task.status == TRAINING else None


def _seek_replacement(ctx: Context, task_id: bytes, task: Task, seen_since: int) -> bool:
    """Return whether the task, pooled again, would have its data, its verifiers and a solver.

    This picks nobody: the draw takes a later beacon.
    """
    if not has_data(ctx.state, task_id):
        return False
    pooled = replace(task, since=ctx.number)
    if not find_solvers(ctx, pooled, (task.solver,)).seek_present(1, seen_since):  # first: counting a pool costs more
        return False
    verifiers = find_needed_verifiers(ctx, pooled)
    if verifiers is None:
        return False
    return not verifiers or find_solvers(ctx, pooled, (task.solver, *verifiers)).seek_present(1, seen_since)
