"""Notes on samples that teach nothing, because all their labels are masked, as truncation can leave them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from solvent.ml.capture.user_step.objective import TARGETS

IGNORED = -100
"""The label that PyTorch's losses ignore by default."""
ROWS_AT_ONCE, MAX_NAMED = 4096, 5
NOTHING_LEARNED = "Warning: nothing can be learned"


def find_unlabelled(
    batches: Sequence[Mapping[str, np.ndarray]], targets: list[str], ignored: int = IGNORED
) -> Iterator[str]:
    """Yield a note if some samples have only ``ignored`` in all fields of labels: ``targets``, or those so named."""
    first = batches[0]
    names = [name for name in first if name in targets or name in TARGETS or name.endswith("_labels")]
    if len({first[name].shape[:1] for name in names}) != 1:
        return
    if any(first[name].dtype.kind != "i" or not first[name].ndim for name in names):
        return
    label_batches = (
        [batch[name][row : row + ROWS_AT_ONCE] for name in names]
        for batch in batches
        for row in range(0, len(batch[names[0]]), ROWS_AT_ONCE)
    )
    masks = (
        [(labels.reshape(len(labels), -1) == ignored).all(axis=1) for labels in label_arrays]
        for label_arrays in label_batches
    )
    is_masked = np.concatenate([np.logical_and.reduce(mask) for mask in masks])
    rows = np.flatnonzero(is_masked)
    what = f"{' and '.join(names)} is {ignored}"
    advice = "If truncation cut off the answers, allow longer samples."
    if len(rows) == len(is_masked):
        yield f"{NOTHING_LEARNED}, because every value of {what}. {advice}"
    elif len(rows):
        listed = ", ".join(map(str, rows[:MAX_NAMED])) + (", ..." if len(rows) > MAX_NAMED else "")
        yield (
            f"Every value of {what} in {len(rows):,} of {len(is_masked):,} samples (rows {listed}), so they teach "
            f"nothing. As in PyTorch, a batch of only such samples reports a loss of nan. {advice}"
        )
