"""Optimizer updates that take several steps of a program, and samples that are read in a recorded order.

Both are marked by columns in the table of step scalars, so they need no runtime support, and a task's spec shows them.
This module loads without NumPy.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.formats.evaluation_format import ORDER_SEED
from solvent.formats.step_scalars import UPDATE_ENDS
from solvent.runtime.trees import hash_tagged

WEIGHT = "update.weight"
"""The column with the factor of a step's loss and gradients."""
GRADIENT_NORM = "grad_norm"
"""The report of the norm of an update's gradients so far, before clipping. A step also reports its `WEIGHT`."""
ENDS = UPDATE_ENDS
"""The column that is 1 where a step applies the accumulated gradients, and else 0."""
SCALE = "update.scale"
"""The column that scales an update's loss so far to an estimate of its whole loss; 1 at the update's last step."""
RECORDED = "recorded"
"""A column of zeros that marks samples as stored for `RECORDED_ORDER`."""
RECORDED_ORDER = ORDER_SEED
"""The ``order_seed`` of every recording."""
ACCUMULATED = "accumulated"
"""The prefix of the state tensors that sum up an update. They are zero between updates."""


def choose_order(scalar_names: Sequence[str], order_seed: bytes) -> bytes:
    """Return the seed of a task's sample order: ``order_seed``, unless its samples are a recording."""
    return RECORDED_ORDER if RECORDED in scalar_names else order_seed


def find_update_ends(scalar_names: Sequence[str], scalars: bytes) -> Sequence[int]:
    """Return, for each optimizer update, the number of steps that are done once it is applied."""
    table, width = memoryview(scalars).cast("f"), len(scalar_names)
    if ENDS not in scalar_names:
        return range(1, len(table) // width + 1)
    return [step for step, ends in enumerate(table[scalar_names.index(ENDS) :: width], 1) if ends]


def derive_order_seed(scalar_names: tuple[str, ...], seed: int, start: bytes) -> bytes:
    """Return the seed of the sample order of a task that has this ``seed`` and the root ``start``."""
    return choose_order(scalar_names, hash_tagged(b"solvent:order", seed.to_bytes(8) + start))
