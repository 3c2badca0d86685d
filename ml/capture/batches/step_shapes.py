"""The shapes of a recording's steps. Each has a program, which reads its part of a batch of the largest."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from solvent.ml.capture.graph.builder import Shape
from solvent.ml.samples.sample_fields import Array
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.program_limit import TooManyShapes
from solvent.runtime.vm.plan import MAX_ORDER


@dataclass(frozen=True)
class StepShape:
    """What a step reads of its stored batch: the first ``rows`` samples, each from its start."""

    rows: int
    lengths: Mapping[str, Shape] = field(default_factory=dict)
    """The shape of a sample, for each field that is stored with a larger one."""

    def cut(self, data: Dataset) -> Dataset:
        """Return views of all samples, with these `lengths`."""
        fields = {}
        for name, array in data.fields.items():
            kept = [slice(size) for size in self.lengths.get(name, ())]
            fields[name] = array[:, *kept] if kept else array
        return replace(data, fields=fields)


def extend(array: Array, shape: Shape) -> Array:
    """Return a batch's field at the size in which it is stored. Its rows repeat, so each is a valid sample.

    Its least value fills each row. So whatever reads whole samples finds no token that the model rejects, and no
    further label in a packed row.
    """
    if array.shape == shape:
        return array
    extended = np.full(shape, array.min() if array.size else 0, array.dtype)
    kept = [slice(size) for size in array.shape[1:]]
    extended[:, *kept] = array[np.arange(shape[0]) % len(array)]
    return extended


def build_order(shape_of_step: Array) -> bytes:
    """Return the shortest order of programs whose repetition gives each step its own. Raises `TooManyShapes`."""
    indices = shape_of_step.tolist()
    period = _find_period(indices)
    if period > MAX_ORDER:
        raise TooManyShapes(
            f"the shapes of the batches do not repeat within {MAX_ORDER:,} steps, the longest order of step programs: "
            "train in several calls, or give all batches one shape"
        )
    return bytes(indices[:period])


def _find_period(indices: Sequence[int]) -> int:
    """Return the least distance at which all items are equal, by the prefix function of Knuth, Morris and Pratt."""
    borders = [0] * len(indices)
    for position in range(1, len(indices)):
        border = borders[position - 1]
        while border and indices[position] != indices[border]:
            border = borders[border - 1]
        borders[position] = border + (indices[position] == indices[border])
    return len(indices) - borders[-1]
