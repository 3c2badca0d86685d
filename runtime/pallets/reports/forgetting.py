"""Reports are forgotten a week after they were made, as soon as their proof neither stands nor falls any more."""

from __future__ import annotations

from solvent.runtime.pallet import Context
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.pallets.reports.outcome import live_board
from solvent.runtime.pallets.reports.storage import PALLET, PAST, REPORTS, Report, ReportKey
from solvent.runtime.state import State
from solvent.runtime.sweeps import Sweep
from solvent.runtime.weights import CALLS

OLD: Sweep[ReportKey, Report] = Sweep(PALLET, REPORTS)
"""Through the reports of the first version of the rules, which forgot none."""


@PALLET.on_initialize
def forget_reports(ctx: Context) -> None:
    """Remove the reports whose time is over."""
    market = workers.parameters(ctx.state)
    for key, _ in OLD.take(ctx.state, tasks.SWEPT):
        ctx.consume(CALLS["disputes.stale"])
        PAST.schedule(ctx.state, tasks.kept_until(ctx.clock), key)
    for key in PAST.drain(ctx, market.deadlines_per_block, market.deadline_weight):
        ctx.consume(CALLS["disputes.stale"])
        if live_board(ctx.state, key) is None:
            REPORTS.delete(ctx.state, key)
        else:
            PAST.schedule(ctx.state, tasks.kept_until(ctx.clock), key)


@PALLET.on_upgrade(2)
def take_over(state: State) -> None:
    """Begin to go through the reports that version 1 has kept."""
    OLD.begin(state)
