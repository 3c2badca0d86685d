"""Finding the rows of stored batches in their recording, so that a large field needs no copy."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence

import numpy as np

from solvent.ml.capture.graph.builder import Shape
from solvent.ml.samples.sample_fields import Array
from solvent.ml.training.datasets.repeated_rows import repeat_rows

SHARED_DTYPES = (np.float32, np.uint8)
"""Those of images and signals. Integers are searched and reshaped as whole arrays when they are checked."""
SHARED_BYTES = 32 * 2**20
"""The size of a field from which its rows are found, and not copied."""


class RowFinder:
    """Notes for each sample of a field which recorded row it is. Mutable.

    :param values: those of the field in all recorded batches.
    :param shape: that of the stored field.
    """

    def __init__(self, values: Array, shape: Shape) -> None:
        width = math.prod(shape[1:])
        self._rows = values[: len(values) - len(values) % width].reshape(-1, *shape[1:])  # a recording may be cut
        self._index = np.full(shape[0], -1)

    def add(self, samples: Array, batch: Array, recorded: Iterable[Array]) -> None:
        """Note that these ``samples`` repeat the rows of a ``batch``, which was made of some ``recorded`` ones."""
        numbers: Sequence[int] = self._locate(batch)
        if not numbers:  # such as a short batch that was filled
            candidates = (number for array in recorded for number in self._locate(array))
            known = {self._rows[number].tobytes(): number for number in candidates}
            numbers = [known.get(row.tobytes(), -1) for row in batch]
        self._index[samples] = np.resize(numbers, len(samples))

    def _locate(self, batch: Array) -> range:
        """Return the numbers of a batch's rows; none unless it is a view of the recording."""
        rows = self._rows
        first, rest = divmod(batch.ctypes.data - rows.ctypes.data, rows.strides[0])
        is_alike = batch.shape[1:] == rows.shape[1:] and batch.dtype == rows.dtype and batch.flags.c_contiguous
        is_inside = not rest and 0 <= first <= len(rows) - len(batch)
        return range(first, first + len(batch)) if is_alike and is_inside else range(0)

    def finish(self) -> Array | None:
        """Return the stored field; None unless all its rows were found."""
        if self._index.min() < 0:
            return None
        return repeat_rows(self._rows[: self._index.max() + 1], self._index.astype(np.uint32))
