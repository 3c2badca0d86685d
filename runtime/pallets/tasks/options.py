"""Submitting a task with `Options`. They are stated with the submission, are priced with it, and never change."""

from __future__ import annotations

from solvent.runtime.codec import AccountId, Record
from solvent.runtime.pallet import Context
from solvent.runtime.pallets.tasks.calls import SubmitCounted, enter, weigh_counted
from solvent.runtime.pallets.tasks.closed import SubmitFor, enter_private, weigh_private
from solvent.runtime.pallets.tasks.spec import Options
from solvent.runtime.pallets.tasks.storage import PALLET
from solvent.runtime.weights import CALLS


class SubmitWithOptions(Record):
    """Submit a public or private task with ``options``."""

    submission: SubmitCounted | SubmitFor
    options: Options


def _weigh(args: SubmitWithOptions) -> int:
    given = args.submission
    return CALLS["tasks.submit_with_options"] + (
        weigh_private(given) if isinstance(given, SubmitFor) else weigh_counted(given)
    )


@PALLET.call(weight=_weigh)
def submit_with_options(ctx: Context, origin: AccountId, args: SubmitWithOptions) -> None:
    """Submit a task with a value at stake, a full audit, a longer challenge window, or a minimum speed."""
    given = args.submission
    if isinstance(given, SubmitFor):
        enter_private(ctx, origin, given, args.options)
    else:
        enter(ctx, origin, given.submission, given.distinct_nodes, args.options)
