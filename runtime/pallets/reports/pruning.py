"""Pruning of reports: a week after they were made, once their proof is decided."""

from __future__ import annotations

from solvent.runtime.pallet import Context
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.pallets.reports.outcome import live_board
from solvent.runtime.pallets.reports.storage import PALLET, PAST, REPORTS, Report, ReportKey
from solvent.runtime.state import State
from solvent.runtime.sweeps import Sweep
from solvent.runtime.weights import CALLS

OLD: Sweep[ReportKey, Report] = Sweep(PALLET, REPORTS)
"""Sweep over the reports of runtime version 1, which pruned none."""


@PALLET.on_initialize
def forget_reports(ctx: Context) -> None:
    """Prune the expired reports. One whose proof is still live is kept for another period."""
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
    """Start the sweep over the reports that runtime version 1 kept."""
    OLD.begin(state)
