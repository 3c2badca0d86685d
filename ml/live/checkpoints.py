"""The checkpoints of a training whose length is unknown: their interval doubles as it grows."""

from __future__ import annotations

from solvent.ml.backend.inputs.intervals import MINIMUM_EXACT_INTERVAL

MOST_SEGMENTS = 20


def choose_interval(steps: int) -> int:
    """Return the checkpoint interval of a task with so many steps. It is a multiple of that of any shorter one."""
    return max(MINIMUM_EXACT_INTERVAL, 1 << ((steps - 1) // MOST_SEGMENTS).bit_length())


def is_checkpoint(step: int) -> bool:
    """Return whether a task of any length may need the root of the state after a step."""
    return step % choose_interval(step) == 0
