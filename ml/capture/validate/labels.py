"""Notes on samples that teach nothing, because all their labels are masked, as truncation can leave them."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from solvent.ml.capture.trace.objective import TARGETS
from solvent.ml.training.data import Dataset

IGNORED = -100
"""The label that PyTorch's losses ignore by default."""
ROWS_AT_ONCE, MOST_NAMED = 4096, 5
NOTHING_LEARNED = "Warning: nothing can be learned"


def find_unlabelled(data: Dataset, targets: list[str], ignored: int = IGNORED) -> Iterator[str]:
    """Yield a note if some samples have only ``ignored`` in all fields of labels: ``targets``, or those so named."""
    names = [name for name in data.fields if name in targets or name in TARGETS or name.endswith("_labels")]
    if not names or any(data.fields[name].dtype != np.int32 for name in names):
        return
    is_masked = np.ones(len(data), bool)
    for name in names:
        for first in range(0, len(data), ROWS_AT_ONCE):
            part = data.fields[name][first : first + ROWS_AT_ONCE]
            is_masked[first : first + len(part)] &= (part.reshape(len(part), -1) == ignored).all(axis=1)
    rows, what = np.flatnonzero(is_masked), f"{' and '.join(names)} is {ignored}"
    advice = "If truncation cut off the answers, allow longer samples."
    if len(rows) == len(data):
        yield f"{NOTHING_LEARNED}, because every value of {what}. {advice}"
    elif len(rows):
        listed = ", ".join(map(str, rows[:MOST_NAMED])) + (", ..." if len(rows) > MOST_NAMED else "")
        yield (
            f"Every value of {what} in {len(rows):,} of {len(data):,} samples (rows {listed}), so they teach nothing. "
            f"As in PyTorch, a batch of only such samples reports a loss of nan. {advice}"
        )
