"""The value of a proof: what its submitter loses if the proof is refuted, such as the tasks that have started from it.

The submitter states it with the submission, and it never changes. The solver's stake grows to cover it, so a draw takes
only solvers that have agreed to that stake (`workers.consent`). If the solver is slashed, the submitter receives the
value (`money.end_refuted`). It comes from that stake alone, so a solver and a submitter that collude only lose.
"""

from __future__ import annotations

from solvent.runtime.amounts import show_amount
from solvent.runtime.codec import U63, AccountId, Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets.tasks.calls import SubmitCounted, enter, weigh_counted
from solvent.runtime.pallets.tasks.closed import SubmitFor, enter_private, weigh_private
from solvent.runtime.pallets.tasks.flow import require_task
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT, Estimate
from solvent.runtime.pallets.tasks.stakes import covering_stake
from solvent.runtime.pallets.tasks.storage import PALLET, TASKS, VALUES, InvalidSpec
from solvent.runtime.weights import CALLS

VALUES_SINCE = 4
"""The first runtime version in which a task can have a value."""
MAXIMUM_VALUE = 32
"""The largest value, as a multiple of the task's escrow. Stating one is free, and locks the solver's bond."""


class SubmitWithValue(Record):
    """A public or private task, whose solver pays the submitter ``value`` if it is slashed for its proof."""

    submission: SubmitCounted | SubmitFor
    value: U63


def largest_value(estimate: Estimate) -> int:
    """Return the largest value that a task with this price can have."""
    return min(MAXIMUM_VALUE * estimate.escrow, (MAXIMUM_AMOUNT - estimate.solver_lock) // 3)


def _weigh(args: SubmitWithValue) -> int:
    given = args.submission
    return CALLS["tasks.submit_with_value"] + (
        weigh_private(given) if isinstance(given, SubmitFor) else weigh_counted(given)
    )


@PALLET.call(weight=_weigh)
def submit_with_value(ctx: Context, origin: AccountId, args: SubmitWithValue) -> None:
    """Submit a task whose solver also stakes the value that depends on its proof."""
    given = args.submission
    if isinstance(given, SubmitFor):
        name = enter_private(ctx, origin, given)
    else:
        name = enter(ctx, origin, given.submission, given.distinct_nodes)
    note_value(ctx, name, args.value)


def note_value(ctx: Context, name: bytes, value: int) -> None:
    """Store the value of a new task, and raise its solver's stake. Raises `InvalidSpec`."""
    task = require_task(ctx.state, name)
    most = largest_value(task.estimate)
    if not 0 < value <= most:
        stated, allowed = show_amount(value, "up"), show_amount(most, "down")
        raise InvalidSpec(f"the value is {stated}; state more than 0, and at most {allowed}")
    VALUES.put(ctx.state, name, value)
    estimate = replace(task.estimate, solver_lock=task.estimate.solver_lock + covering_stake(value))
    TASKS.put(ctx.state, name, replace(task, estimate=estimate))
