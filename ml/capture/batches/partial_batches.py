"""Batches with fewer rows than the others, such as an epoch's last, as full batches with the same loss.

If the loss ignores rows whose labels are -100, those fill the batch. Otherwise a loss that is a mean or a sum over rows
allows repeating them: 12 of 16 rows become 8 rows twice and 4 rows four times, which are two steps of one update.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

import numpy as np

from solvent.ml.capture.batches.arrangement import Fields, Step, count_rows, take_rows
from solvent.ml.capture.batches.padding import IGNORED, is_labels
from solvent.ml.capture.batches.probe import Outcome, Probe, agree
from solvent.ml.capture.validate.short_batches import LARGE_MODEL

PROBED_ROWS = 4
"""The batch size at which a large model's loss is checked."""


@dataclass(frozen=True)
class Filling:
    """A way to fill a batch. It has ``blocks`` equal parts whose rows belong together, as chosen and rejected do."""

    is_ignored: bool = False
    is_sum: bool = False
    blocks: int = 1

    def apply(self, fields: Fields, size: int) -> list[Step]:
        """Return the batches of ``size`` rows whose weighted losses add up to that of ``fields``."""
        if self.is_ignored:
            return [(1.0, partial(_with_ignored, fields, size))]
        rows, steps = np.arange(count_rows(fields)).reshape(self.blocks, -1), list[Step]()
        count, slots, first = rows.shape[1], size // self.blocks, 0
        while first < count:
            taken = next(part for part in range(count - first, 0, -1) if slots % part == 0)
            chosen = rows[:, first : first + taken].repeat(slots // taken, axis=1).reshape(-1)
            steps.append((taken / (slots if self.is_sum else count), partial(take_rows, fields, chosen)))
            first += taken
        return steps


def _with_ignored(fields: Fields, size: int) -> Fields:
    rows = count_rows(fields)
    filled = take_rows(fields, np.minimum(np.arange(size), rows - 1))
    for name, array in filled.items():
        if is_labels(name, array):
            array[len(fields[name]) :] = IGNORED
    return filled


def choose_filling(short: Fields, full: Fields, probe: Probe, may_weigh: bool) -> Filling | None:
    """Return a way to make ``short`` as large as ``full`` that leaves loss and gradients unchanged, if there is one.

    Unless it ``may_weigh``, the result is one batch of weight 1.
    """
    rows, size = count_rows(short), count_rows(full)
    is_large = sum(one.numel() for one in probe.model.parameters()) >= LARGE_MODEL
    wanted: dict[int, Outcome] = {}
    for filling in _list_fillings(short, size):
        if not may_weigh and [weight for weight, _ in filling.apply(short, size)] != [1]:
            continue
        batch, slots = short, size
        if is_large and size > PROBED_ROWS * filling.blocks:
            kept = np.arange(size).reshape(filling.blocks, -1)[
                :, : PROBED_ROWS - 1 if size % rows else PROBED_ROWS // 2
            ]
            batch, slots = take_rows(full, kept.reshape(-1)), PROBED_ROWS * filling.blocks
        if filling.blocks not in wanted:
            wanted[filling.blocks] = probe.measure(batch)
        parts = ((weight, probe.measure(make())) for weight, make in filling.apply(batch, slots))
        if wanted[filling.blocks] is not None and agree(wanted[filling.blocks], parts):
            return filling
    return None


def _list_fillings(short: Fields, size: int) -> Iterator[Filling]:
    if any(is_labels(name, array) for name, array in short.items()):
        yield Filling(is_ignored=True)
    for blocks in (1, 2):
        if count_rows(short) % blocks == size % blocks == 0:
            yield from (Filling(is_sum=is_sum, blocks=blocks) for is_sum in (False, True))


def borrow_rows(short: Fields, full: Fields) -> Fields:
    """Fill a batch with the last rows of a full one, whose rows have the same shape."""
    return {name: np.concatenate([one, full[name][len(one) :]]) if one.ndim else one for name, one in short.items()}
