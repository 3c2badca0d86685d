"""Batches with fewer rows than the others, such as an epoch's last, as full batches with the same loss.

If the loss ignores rows whose labels are -100, those fill the batch. Otherwise a loss that is a mean or a sum over rows
allows repeating them: 12 of 16 rows become 8 rows twice and 4 rows four times, which are two steps of one update.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

import numpy as np

from solvent.ml.capture.batches.arrangement import FILLING, Fields, Step, Trial, count_rows, take_rows
from solvent.ml.capture.batches.packing import MASK
from solvent.ml.capture.batches.padding import is_labels
from solvent.ml.capture.batches.probe import Probe, StepSample, add_outcomes, agree
from solvent.ml.capture.batches.short_batches import LARGE_MODEL
from solvent.ml.capture.user_step.objective import IGNORED

PROBED_ROWS = 4
"""The batch size at which a large model's loss is checked."""


@dataclass(frozen=True)
class Filling:
    """A way to fill a batch. It has ``blocks`` equal parts whose rows belong together, as chosen and rejected do."""

    is_ignored: bool = False
    is_sum: bool = False
    blocks: int = 1
    is_masked: bool = False
    """Whether the ignored rows also have an attention mask of 0, by which the loss of a router leaves them out."""

    def apply(self, fields: Fields, size: int) -> list[Step]:
        """Return the batches of ``size`` rows whose weighted losses add up to that of ``fields``."""
        if self.is_ignored:
            return [(1.0, partial(_with_ignored, fields, size, self.is_masked))]
        rows = np.arange(count_rows(fields)).reshape(self.blocks, -1)
        count = rows.shape[1]
        slots = size // self.blocks
        steps: list[Step] = []
        first = 0
        while first < count:
            # As many of the remaining rows as fill the slots when each is repeated equally often.
            taken = next(divisor for divisor in range(count - first, 0, -1) if slots % divisor == 0)
            chosen = rows[:, first : first + taken].repeat(slots // taken, axis=1).reshape(-1)
            weight = taken / slots if self.is_sum else taken / count
            steps.append((weight, partial(take_rows, fields, chosen)))
            first += taken
        return steps


def _with_ignored(fields: Fields, size: int, is_masked: bool) -> Fields:
    """Fill a batch with copies of its last row, whose labels the loss ignores."""
    rows = count_rows(fields)
    filled = take_rows(fields, np.minimum(np.arange(size), rows - 1))
    for name, array in filled.items():
        if is_labels(name, array):
            array[len(fields[name]) :] = IGNORED
    if is_masked:
        filled[MASK][len(fields[MASK]) :] = 0
    return filled


def choose_filling(short: Fields, full: Fields, probe: Probe, may_weigh: bool) -> Filling | None:
    """Return a way to make ``short`` as large as ``full`` that leaves loss and gradients unchanged, if there is one.

    Unless it ``may_weigh``, the result is one batch of weight 1.
    """
    rows = count_rows(short)
    size = count_rows(full)
    is_large = probe.parameter_count >= LARGE_MODEL
    expected_by_blocks: dict[int, StepSample] = {}
    for filling in _list_fillings(short, size):
        if not may_weigh and [weight for weight, _ in filling.apply(short, size)] != [1]:
            continue
        batch = short
        slots = size
        if is_large and size > PROBED_ROWS * filling.blocks:
            # A smaller batch stands in. Its rows divide its slots only if those of the short batch do.
            rows_per_block = PROBED_ROWS - 1 if size % rows else PROBED_ROWS // 2
            kept = np.arange(size).reshape(filling.blocks, -1)[:, :rows_per_block]
            batch = take_rows(full, kept.reshape(-1))
            slots = PROBED_ROWS * filling.blocks
        if filling.blocks not in expected_by_blocks:
            expected_by_blocks[filling.blocks] = probe.measure(batch)
        expected = expected_by_blocks[filling.blocks]
        filled = [(weight, make()) for weight, make in filling.apply(batch, slots)]
        if expected is None:
            continue
        actual = add_outcomes((weight, probe.measure(fields)) for weight, fields in filled)
        if agree(probe.without_noisy_points([(1, batch)], expected, actual), [(1, actual)]):
            probe.passed.append(Trial(frozenset({FILLING}), [(1, batch)], filled))
            return filling
    return None


def _list_fillings(short: Fields, size: int) -> Iterator[Filling]:
    if any(is_labels(name, array) for name, array in short.items()):
        yield Filling(is_ignored=True)
    for blocks in (1, 2):
        if count_rows(short) % blocks == 0 and size % blocks == 0:
            yield Filling(is_sum=False, blocks=blocks)
            yield Filling(is_sum=True, blocks=blocks)
    has_token_labels = MASK in short and "labels" in short and short["labels"].shape == short[MASK].shape
    if has_token_labels:
        yield Filling(is_ignored=True, is_masked=True)
