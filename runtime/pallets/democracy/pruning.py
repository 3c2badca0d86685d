"""Pruning of referenda, in order of their numbers.

Each is kept for a year after it ends, and at least until its longest conviction lock has expired.
"""

from __future__ import annotations

from solvent.runtime.codec import U63
from solvent.runtime.pallet import Context
from solvent.runtime.pallets.democracy.storage import PALLET, PASSED, REFERENDA, VOTING, Referendum
from solvent.runtime.pallets.democracy.threshold import PERIODS
from solvent.runtime.pallets.payments import KEPT
from solvent.runtime.weights import CALLS

OLDEST = PALLET.value("oldest", U63, 0)
"""Number of the first referendum that is not pruned."""


@PALLET.on_initialize
def forget_referendum(ctx: Context) -> None:
    """Prune the oldest referendum if it is due. A running referendum delays those after it."""
    number = OLDEST.get(ctx.state)
    referendum = REFERENDA.get(ctx.state, number)
    if referendum is not None and referendum.status not in (VOTING, PASSED) and ctx.clock >= kept_until(referendum):
        ctx.consume(CALLS["democracy.due"])
        REFERENDA.delete(ctx.state, number)
        OLDEST.put(ctx.state, number + 1)


def kept_until(found: Referendum) -> int:
    """Return the clock height at which a finished referendum can be pruned."""
    return found.end + found.delay + max(KEPT, max(PERIODS) * found.period)
