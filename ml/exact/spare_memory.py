"""How much memory a step may use to run faster, by keeping what it would otherwise recompute or move to disk."""

from __future__ import annotations

import os

KEEP_VARIABLE = "SOLVENT_KEEP_ACTIVATIONS"
SHARE = 0.25
"""The share of memory that is spare by default. It is one task's share of a worker with the default capacity."""


def compute_spare_memory(limit: int) -> int:
    """Return the bytes that a step may use to run faster: `SHARE` of ``limit``, or by `KEEP_VARIABLE` all or none."""
    setting = os.environ.get(KEEP_VARIABLE, "")
    if setting == "1":
        return limit
    if setting == "0":
        return 0
    return int(SHARE * limit)
