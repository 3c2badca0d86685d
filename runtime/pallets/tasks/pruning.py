"""Pruning of finished tasks, a week after their end.

It keeps the state proportional to the work in progress. A settled task keeps its spec, name, final state root and model
location, so that its model can be fetched and continued. A program stays while an unpruned task names it.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import groups, workers
from solvent.runtime.pallets.tasks.footprints import FOOTPRINTS
from solvent.runtime.pallets.tasks.models import KEPT_MODELS, MODELS
from solvent.runtime.pallets.tasks.names import NAMES
from solvent.runtime.pallets.tasks.programs import drop_program
from solvent.runtime.pallets.tasks.reserves import RESERVES
from solvent.runtime.pallets.tasks.spec import TaskSpec, segment_count
from solvent.runtime.pallets.tasks.storage import (
    AUDIT_PROGRAMS,
    CURVES,
    DERIVED,
    ENDED,
    FROZEN,
    NEEDS,
    OPTIONS,
    OVER,
    PALLET,
    PLANS,
    PROGRESS,
    REQUIRED_AT,
    REQUIREMENTS,
    SEGMENT_OPERATIONS,
    SETTLED,
    SWEPT,
    TASKS,
    USES,
    PaymentRole,
    Task,
    Turn,
    kept_until,
)
from solvent.runtime.pallets.tasks.terms import TERMS
from solvent.runtime.state import State
from solvent.runtime.sweeps import Sweep
from solvent.runtime.weights import CALLS

PRUNERS: list[Callable[[State, bytes, Task], None]] = []
"""Functions that delete a task's entries in other pallets, which register them here. The last one runs first."""
OLD: Sweep[bytes, Task] = Sweep(PALLET, TASKS)
"""The sweep over the tasks of runtime version 1, which counted no programs and pruned nothing."""


def programs_of(state: State, name: bytes, spec: TaskSpec) -> tuple[bytes, ...]:
    """Return the roots of all programs of the task with the id ``name``: derived ones, and any plan, too."""
    audits = AUDIT_PROGRAMS.get(state, name)
    derived = (DERIVED.get(state, name), *((audits.perturbed, audits.distance) if audits else ()))
    plan = PLANS.get(state, spec.program)
    planned = () if plan is None else plan.programs
    return tuple(root for root in (spec.program, *planned, spec.init_program, *derived) if root)


def use_programs(state: State, name: bytes, spec: TaskSpec) -> None:
    """Raise the reference count of a task's programs, unless the sweep will still reach the task and do so."""
    if OLD.is_ahead(state, name):
        return
    for root in programs_of(state, name, spec):
        add_reference(state, root)


def use_derived(state: State, name: bytes, program: bytes) -> None:
    """Record and count the program that disputes about a task's magnitudes run, unless it has one already."""
    if not DERIVED.contains(state, name):
        DERIVED.put(state, name, program)
        if not OLD.is_ahead(state, name):
            add_reference(state, program)


def add_reference(state: State, program: bytes) -> None:
    """Raise the reference count of a program or a plan."""
    USES.put(state, program, (USES.get(state, program) or 0) + 1)


def remove_reference(state: State, program: bytes) -> None:
    """Lower the reference count of a program or a plan, and delete it if nothing else uses it."""
    uses = (USES.get(state, program) or 1) - 1
    if uses:
        USES.put(state, program, uses)
    else:
        USES.delete(state, program)
        drop_program(state, program)


def release_programs(state: State, name: bytes, spec: TaskSpec) -> None:
    """Lower the reference count of a task's programs, and delete those that no other task uses."""
    for root in programs_of(state, name, spec):
        remove_reference(state, root)


@PALLET.on_initialize
def forget_tasks(ctx: Context) -> None:
    """Prune the tasks whose retention is over, with everything that only they needed."""
    market = workers.parameters(ctx.state)
    swept = OLD.take(ctx.state, SWEPT)
    for task_id, task in swept:
        ctx.consume(CALLS["tasks.deadline"])
        use_programs(ctx.state, task_id, task.spec)
        if task.status in OVER:
            ENDED.schedule(ctx.state, kept_until(ctx.clock), Turn(task=task_id, turn=task.turn))
    if swept:
        return  # reference counts are incomplete until the sweep has ended
    for item in ENDED.drain(ctx, market.deadlines_per_block, market.deadline_weight):
        ctx.consume(CALLS["tasks.deadline"])
        ended = TASKS.get(ctx.state, item.task)
        if (kept := KEPT_MODELS.get(ctx.state, item.task)) is not None:  # fetching a model takes its task's records
            ENDED.schedule(ctx.state, max(kept.until, ctx.clock) + 1, item)
        elif ended is not None and ended.turn == item.turn:
            ctx.consume(CALLS["disputes.stale"] * count_demands_to_check(ended))
            _prune(ctx.state, item.task, ended)


def count_demands_to_check(task: Task) -> int:
    """Return the number of states whose demands could outlast a pruned task whose id becomes free again."""
    return segment_count(task.spec) if task.attempt and task.status != SETTLED else 0


def _prune(state: State, task_id: bytes, task: Task) -> None:
    """Delete a task's entries in all pallets. A settled task keeps a shortened record."""
    for prune in reversed(PRUNERS):
        prune(state, task_id, task)
    release_programs(state, task_id, task.spec)
    for per_task in (PROGRESS, CURVES, AUDIT_PROGRAMS, DERIVED, TERMS, FOOTPRINTS, RESERVES, REQUIREMENTS, REQUIRED_AT):
        per_task.delete(state, task_id)
    FROZEN.delete(state, task_id)
    MODELS.delete(state, task_id)
    SEGMENT_OPERATIONS.delete(state, task_id)
    if not groups.is_private(state, task_id):  # a private task's keys are bound to its signer
        groups.SIGNERS.delete(state, task_id)
    if task.status == SETTLED:
        # Slashes and their rewards stay, because whistleblowers estimate the rate of cheating from them.
        rewards = tuple(
            payment for payment in task.payments if payment.role in (PaymentRole.CHALLENGER, PaymentRole.WHISTLEBLOWER)
        )
        TASKS.put(state, task_id, replace(task, turn=task.turn + 1, excluded=(), reviewers=(), payments=rewards))
        return
    for stored in (TASKS, NAMES, NEEDS, OPTIONS, groups.READERS, groups.SIGNERS):
        stored.delete(state, task_id)


@PALLET.on_upgrade(2)
def take_over(state: State) -> None:
    """Start the sweep over the tasks of runtime version 1."""
    OLD.begin(state)
