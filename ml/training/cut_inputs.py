"""The samples and scalars of some steps of a recorded training, as the inputs of a task of their own."""

from __future__ import annotations

from functools import lru_cache

import numpy as np

from solvent.ml.training.job import epoch_order
from solvent.ml.training.large_arrays import allocate_array
from solvent.ml.training.replay import Inputs
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.runtime.vm.job import DataSource


def cut_inputs(whole: Inputs, batch_size: int, steps: range) -> Inputs:
    """Return the samples and scalars with which a task's first steps are these ``steps`` of a recording."""
    sample_count = len(next(iter(whole.fields.values())))
    sources = _list_recorded_rows(sample_count).reshape(-1, batch_size)[steps.start : steps.stop]
    targets = _list_recorded_rows(sources.size).reshape(-1, batch_size)
    fields = {}
    for name, array in whole.fields.items():
        fields[name] = allocate_array((sources.size, *array.shape[1:]), array.dtype)
        for source_rows, target_rows in zip(sources, targets, strict=True):  # a recording may not fit in memory
            fields[name][target_rows] = array[source_rows]
    return Inputs(fields, whole.scalars[steps.start : steps.stop])


@lru_cache(maxsize=4)  # each part needs the order of the whole recording
def _list_recorded_rows(sample_count: int) -> np.ndarray:
    """Return the rows of a recording in the order in which its task reads them."""
    return epoch_order(DataSource(RECORDED_ORDER, sample_count, (), RECORDED_ORDER, 1), 0)
