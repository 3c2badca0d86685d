"""Padding of sequences to the longest of a recording, on the side and with the values that leave the loss unchanged."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np
from torch import nn

from solvent.ml.capture.batches.arrangement import Fields, count_elements, count_rows, take_rows
from solvent.ml.capture.batches.probe import Probe, agree
from solvent.ml.capture.builder import Shape
from solvent.ml.samples.sample_fields import Array

IGNORED = -100
"""The label that PyTorch's and Hugging Face's losses ignore."""
OBSERVED = 64
"""How many batches show how the user pads."""
PROBED_PADDING = 2
"""How many positions are added to a batch to check padding."""


@dataclass(frozen=True)
class Padding:
    """For each field whose shape varies, the shape of a row and the value that fills it."""

    shapes: Mapping[str, Shape]
    values: Mapping[str, float]
    is_left: bool = False

    def apply(self, fields: Fields, most: int | None = None) -> dict[str, Array]:
        """Pad a batch, by at ``most`` so many positions."""
        padded = dict(fields)
        for name in self.shapes.keys() & fields.keys():
            sizes = zip(self.shapes[name], fields[name].shape[1:], strict=True)
            widths = [min(wanted - size, most or wanted) for wanted, size in sizes]
            sides = [(0, 0), *((width, 0) if self.is_left else (0, width) for width in widths)]
            padded[name] = np.pad(fields[name], sides, constant_values=self.values[name])
        return padded


def find_shapes(batches: Sequence[Fields]) -> dict[str, Shape]:
    """Return the largest shape of a row for each field in which it varies."""
    shapes = {name: {one[name].shape[1:] for one in batches if name in one} for name in batches[0]}
    return {name: tuple(map(max, zip(*seen, strict=True))) for name, seen in shapes.items() if len(seen) > 1}


def observe_padding(batches: Sequence[Fields], shapes: Mapping[str, Shape], is_left: bool | None = None) -> Padding:
    """Pad as the user's batches seem to be: with the value that repeats at an end, by default the end where it does."""
    ends = {side: {name: _count_repeats(batches, name, side) for name in shapes} for side in (False, True)}
    if is_left is None:
        is_left = sum(one.total() for one in ends[True].values()) > sum(one.total() for one in ends[False].values())
    return Padding(
        shapes, {name: max(seen, key=seen.__getitem__, default=0) for name, seen in ends[is_left].items()}, is_left
    )


def _count_repeats(batches: Sequence[Fields], name: str, is_left: bool) -> Counter[float]:
    """Count the values that fill the two outer positions of a row, unless those of all rows: one is not padded."""
    seen = Counter[float]()
    for array in (one[name] for one in batches[:OBSERVED] if one[name].size):
        ends = (array[:, :2] if is_left else array[:, -2:]).reshape(len(array), -1)
        values = ends[(ends == ends[:, :1]).all(axis=1), 0]
        if name.endswith("attention_mask"):
            seen.update(values[values == 0].tolist())
        elif len(values) < len(array) or len(set(values)) > 1:
            seen.update(values.tolist())
    return seen


def usual_value(name: str, array: Array, model: nn.Module) -> float:
    """Return what pads a field of this name by convention."""
    if is_labels(name, array):
        return IGNORED
    tokens = (getattr(getattr(one, "config", None), "pad_token_id", None) for one in model.modules())
    return next((one for one in tokens if isinstance(one, int) and one >= 0), 0) if name.endswith("input_ids") else 0


def is_labels(name: str, array: Array) -> bool:
    """Return whether a field may hold classes, of which `IGNORED` is none."""
    return array.dtype.kind == "i" and array.ndim > 0 and (name == "y" or "label" in name or "target" in name)


def choose_padding(batches: Sequence[Fields], shapes: Mapping[str, Shape], probe: Probe) -> Padding | None:
    """Return a padding that leaves loss and gradients unchanged, if there is one."""
    usual = {name: usual_value(name, batches[0][name], probe.model) for name in shapes}
    first = observe_padding(batches, shapes).is_left
    candidates = [
        one
        for is_left in (first, not first)
        for one in (Padding(shapes, usual, is_left), observe_padding(batches, shapes, is_left))
    ]

    def rank(fields: Fields) -> tuple[int, bool, int]:
        """Prefer a small batch that is short in all fields, and has labels."""
        is_unlabelled = any(is_labels(name, one) and (one == IGNORED).all() for name, one in fields.items())
        return (
            sum(fields[name].shape[1:] == shape for name, shape in shapes.items()),
            is_unlabelled,
            count_elements(fields),
        )

    batch = min(batches, key=rank)
    half = count_rows(batch) // 2
    few = take_rows(batch, [0, 1, half, half + 1]) if half > 2 and count_rows(batch) % 2 == 0 else batch  # keeps pairs
    if (wanted := probe.measure(few)) is None and few is not batch:
        few, wanted = batch, probe.measure(batch)
    tried = (one for place, one in enumerate(candidates) if one not in candidates[:place])
    return next((one for one in tried if agree(wanted, [(1, probe.measure(one.apply(few, PROBED_PADDING)))])), None)
