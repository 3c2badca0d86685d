"""Loss curves: a solver attaches the loss of every step to its proof, as a blob. Like heartbeats, it proves nothing."""

from __future__ import annotations

from solvent.runtime.codec import AccountId, Hash, Record
from solvent.runtime.pallet import Context
from solvent.runtime.pallets.tasks.calls import require_solver
from solvent.runtime.pallets.tasks.lifecycle import require_status, require_task
from solvent.runtime.pallets.tasks.storage import CURVES as CURVES
from solvent.runtime.pallets.tasks.storage import PALLET, TRAINING
from solvent.runtime.weights import CALLS

CURVES_SINCE = 4
"""The first runtime version that stores loss curves."""
MAXIMUM_CURVE_STEPS = 2**22
"""Clients neither write nor read the curve of a longer task."""
UNKNOWN_LOSS = b"\xff" * 4
"""A curve's entry for a step whose loss was not recorded. It is a NaN."""


class AttachLosses(Record):
    """Name the blob that holds the loss of each of the task's steps, as little-endian f32."""

    task: Hash
    """The task's id."""
    blob: Hash
    """The root of the blob with the losses."""


@PALLET.call(weight=CALLS["tasks.attach_losses"])
def attach_losses(ctx: Context, origin: AccountId, args: AttachLosses) -> None:
    """Attach the complete loss curve, before the proof is registered."""
    task = require_task(ctx.state, args.task)
    require_status(task, TRAINING)
    require_solver(task, origin)
    CURVES.put(ctx.state, args.task, args.blob)
