"""How a step's fields, which may have any shapes, are cut into the rows of a task's samples.

A batch has as many rows as its largest field has items on the first axis. A field with fewer items fills fewer rows,
and one with more, such as flattened targets, has several in each. Rows that return in a later batch are then equal.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np

from solvent.ml.capture.graph.builder import Shape
from solvent.ml.live.terms import StepRefused
from solvent.ml.training.datasets.dtypes import narrow
from solvent.ml.training.datasets.errors import DataMalformed
from solvent.ml.training.tensors import DTYPES, Tensors
from solvent.runtime.vm.job import Field

STORED_DTYPES = {"f": "f32", "i": "i32", "u": "i32", "b": "i32"}
"""By NumPy's kind of a dtype. Only bytes stay bytes."""


class Cut(NamedTuple):
    """One field of a program's batch: its own ``shape`` and NumPy type, and the rows that it is stored in."""

    name: str
    shape: Shape
    own_dtype: str
    dtype: str
    rows: int
    row_shape: Shape

    @property
    def region(self) -> tuple[slice, ...]:
        """Where the rows lie in a stored batch, which may be larger along each axis."""
        return tuple(map(slice, (self.rows, *self.row_shape)))

    def to_rows(self, array: np.ndarray) -> np.ndarray:
        """Return a field as rows; a copy, unless it is read-only. Raises `StepRefused` if its integers do not fit."""
        rows = array.astype(DTYPES[self.dtype], order="C", copy=array.flags.writeable).reshape(-1)
        if array.dtype.kind in "iu" and array.dtype != rows.dtype and (rows != array.reshape(-1)).any():
            try:
                narrow(self.name, array)
            except DataMalformed as error:
                raise StepRefused(str(error)) from None
        if lacking := self.rows * math.prod(self.row_shape) - len(rows):
            rows = np.pad(rows, (0, lacking))
        return rows.reshape(self.rows, *self.row_shape)

    def from_rows(self, rows: np.ndarray) -> np.ndarray:
        """Undo `to_rows`, also for the rows of a stored batch."""
        return rows[self.region].reshape(-1)[: math.prod(self.shape)].reshape(self.shape).astype(self.own_dtype)


def cut_fields(fields: Mapping[str, np.ndarray]) -> tuple[Cut, ...]:
    """Decide how the fields of a batch are stored. Raises `StepRefused` if they cannot be."""
    if not fields:
        raise StepRefused("the loss reads no batch, but a task needs samples: pass its inputs as tensors")
    for name, array in fields.items():
        if array.dtype.kind not in STORED_DTYPES or not array.size:
            raise StepRefused(
                f"the batch's {name} is {array.dtype}{list(array.shape)}, but a task stores only real numbers, and "
                "at least one for each field: skip such a batch, or convert it"
            )
    largest = max(fields.values(), key=lambda array: array.size)
    return tuple(_cut(name, array, (*largest.shape, 1)[0]) for name, array in fields.items())


def _cut(name: str, array: np.ndarray, batch_rows: int) -> Cut:
    dtype = "u8" if array.dtype == np.uint8 else STORED_DTYPES[array.dtype.kind]
    items, *item_shape = array.shape or (1,)
    if items <= batch_rows:
        return Cut(name, array.shape, array.dtype.name, dtype, items, tuple(item_shape))
    return Cut(name, array.shape, array.dtype.name, dtype, batch_rows, (-(-items // batch_rows), *item_shape))


class Layout(NamedTuple):
    """The samples of a task whose programs have several cuts."""

    batch_size: int
    fields: tuple[Field, ...]
    stored_names: tuple[tuple[str, ...], ...]
    """For each program, the field that has each of its cuts."""

    @classmethod
    def of(cls, programs: Sequence[Sequence[Cut]]) -> Layout:
        """Return the smallest layout in which cuts with the same name, dtype and rank share a field."""
        fields: dict[tuple[str, str, int], Field] = {}
        stored_names = []
        for cuts in programs:
            keys = [(cut.name, cut.dtype, len(cut.row_shape)) for cut in cuts]
            for key, cut in zip(keys, cuts, strict=True):
                is_taken = any(name == cut.name for name, _, _ in fields)
                first = Field(f"{cut.name}#{len(fields)}" if is_taken else cut.name, cut.dtype, cut.row_shape)
                field = fields.get(key, first)
                fields[key] = Field(field.name, cut.dtype, tuple(map(max, field.shape, cut.row_shape)))
            stored_names.append(tuple(fields[key].name for key in keys))
        batch_size = max(cut.rows for cuts in programs for cut in cuts)
        return cls(batch_size, tuple(fields.values()), tuple(stored_names))

    def allocate_batch(self) -> Tensors:
        """Return a stored batch of zeros."""
        return {field.name: np.zeros((self.batch_size, *field.shape), DTYPES[field.dtype]) for field in self.fields}
