"""Finding a `ReduceLROnPlateau` that was not passed. Unlike other schedulers, it does not mark its optimizer."""

from __future__ import annotations

import gc
from collections.abc import Iterator

from torch.optim import Optimizer
from torch.optim.lr_scheduler import ReduceLROnPlateau

from solvent.ml.training.differences import Difference, Kind

NOT_STEPPED = (
    "The optimizer has a ReduceLROnPlateau, which Solvent cannot step, so it would never lower the learning rate. Call "
    "solvent.train(..., epochs=1, advance=True) in a loop, and scheduler.step(metric) after each call."
)


def list_plateau_differences(optimizer: Optimizer) -> Iterator[Difference]:
    """Yield a difference if the optimizer has one. While compiling, the user's objects are hidden from this search."""
    classes = [ReduceLROnPlateau]
    for known in classes:
        classes += known.__subclasses__()
    schedulers = (referrer for referrer in gc.get_referrers(*classes) if type(referrer) in classes)
    # Accelerate's wrapper of an optimizer has the same groups.
    groups = (getattr(vars(scheduler).get("optimizer"), "param_groups", None) for scheduler in schedulers)
    if isinstance(optimizer, Optimizer) and any(theirs is optimizer.param_groups for theirs in groups):
        yield Difference(Kind.LOOP, NOT_STEPPED)
