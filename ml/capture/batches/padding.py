"""Padding of sequences to the longest of a recording, on the side and with the values that leave the loss unchanged."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.batches.arrangement import PADDING, Fields, Trial, count_elements, count_rows, take_rows
from solvent.ml.capture.batches.probe import Probe, agree
from solvent.ml.capture.graph.builder import Shape
from solvent.ml.capture.user_step.objective import IGNORED
from solvent.ml.samples.sample_fields import Array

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
    changes_buffers: bool = False
    """Whether a probe has seen it change what the model writes into its buffers, though not the gradients."""

    def apply(self, fields: Fields, most: int | None = None) -> dict[str, Array]:
        """Pad a batch, by at ``most`` so many positions."""
        padded = dict(fields)
        for name in self.shapes.keys() & fields.keys():
            sizes = zip(self.shapes[name], fields[name].shape[1:], strict=True)
            sides = [(0, 0)]  # no rows are added
            for target, size in sizes:
                width = min(target - size, most or target)
                sides.append((width, 0) if self.is_left else (0, width))
            padded[name] = np.pad(fields[name], sides, constant_values=self.values[name])
        return padded


def find_shapes(batches: Sequence[Fields]) -> dict[str, Shape]:
    """Return the largest shape of a row for each field in which it varies."""
    largest = {}
    for name in batches[0]:
        row_shapes = {fields[name].shape[1:] for fields in batches if name in fields}
        if len(row_shapes) > 1:
            largest[name] = tuple(max(sizes) for sizes in zip(*row_shapes, strict=True))
    return largest


def observe_padding(batches: Sequence[Fields], shapes: Mapping[str, Shape], is_left: bool | None = None) -> Padding:
    """Infer how the user's batches are padded: with the value that repeats most often at the end of a row.

    Unless ``is_left`` specifies the side, it is the one with more repeats.
    """
    left = {name: _count_repeats(batches, name, is_left=True) for name in shapes}
    right = {name: _count_repeats(batches, name, is_left=False) for name in shapes}
    if is_left is None:
        left_total = sum(counts.total() for counts in left.values())
        right_total = sum(counts.total() for counts in right.values())
        is_left = left_total > right_total
    repeats = left if is_left else right
    values = {name: max(counts, key=counts.__getitem__, default=0) for name, counts in repeats.items()}
    return Padding(shapes, values, is_left)


def _count_repeats(batches: Sequence[Fields], name: str, is_left: bool) -> Counter[float]:
    """Count the values that fill the two outer positions of a row.

    A value that does so in every row of a batch is not padding, since the longest row has none.
    """
    counts = Counter[float]()
    for fields in batches[:OBSERVED]:
        array = fields[name]
        if not array.size:
            continue
        outer = array[:, :2] if is_left else array[:, -2:]
        ends = outer.reshape(len(array), -1)
        is_uniform = (ends == ends[:, :1]).all(axis=1)
        values = ends[is_uniform, 0]
        if name.endswith("attention_mask"):
            counts.update(values[values == 0].tolist())
        elif len(values) < len(array) or len(set(values)) > 1:
            counts.update(values.tolist())
    return counts


def conventional_padding(name: str, array: Array, model: nn.Module) -> float:
    """Return the value that pads a field of this name by convention."""
    if is_labels(name, array):
        return IGNORED
    if name.endswith("input_ids"):
        for layer in model.modules():
            token = getattr(getattr(layer, "config", None), "pad_token_id", None)
            if isinstance(token, int) and token >= 0:
                return token
    return 0


def is_labels(name: str, array: Array) -> bool:
    """Return whether a field may hold class labels, so that `IGNORED` can pad it."""
    return array.dtype.kind == "i" and array.ndim > 0 and (name == "y" or "label" in name or "target" in name)


def choose_padding(batches: Sequence[Fields], shapes: Mapping[str, Shape], probe: Probe) -> Padding | None:
    """Return a padding that leaves loss and gradients unchanged, if there is one: if possible the buffers too."""
    conventional = {name: conventional_padding(name, batches[0][name], probe.model) for name in shapes}
    seems_left = observe_padding(batches, shapes).is_left
    candidates: list[Padding] = []
    for is_left in (seems_left, not seems_left):
        for candidate in (Padding(shapes, conventional, is_left), observe_padding(batches, shapes, is_left)):
            if candidate not in candidates:
                candidates.append(candidate)

    def rank(fields: Fields) -> tuple[int, bool, int]:
        """Prefer a small batch that is short in all fields, and has labels."""
        is_unlabelled = any(is_labels(name, array) and (array == IGNORED).all() for name, array in fields.items())
        full_fields = [name for name, shape in shapes.items() if fields[name].shape[1:] == shape]
        return len(full_fields), is_unlabelled, count_elements(fields)

    batch = min(batches, key=rank)
    probed = batch
    half, remainder = divmod(count_rows(batch), 2)
    if half > 2 and not remainder:
        probed = take_rows(batch, [0, 1, half, half + 1])  # from both halves, which may hold pairs
    expected, buffers = probe.measure_with_buffers(probed)
    if expected is None and probed is not batch:
        probed = batch
        expected, buffers = probe.measure_with_buffers(batch)
    agreeing = []
    for candidate in candidates:
        padded = candidate.apply(probed, PROBED_PADDING)
        actual, padded_buffers = probe.measure_with_buffers(padded)
        if agree(probe.without_noisy_points([(1, probed)], expected, actual), [(1, actual)]):
            if _are_close(buffers, padded_buffers):
                agreeing = [candidate]
                break
            agreeing.append(replace(candidate, changes_buffers=True))
    if not agreeing:
        return None
    chosen = agreeing[0]
    probe.passed.append(Trial(frozenset({PADDING}), [(1, probed)], [(1, chosen.apply(probed, PROBED_PADDING))]))
    return chosen


def _are_close(buffers: Mapping[str, Tensor], others: Mapping[str, Tensor]) -> bool:
    return buffers.keys() == others.keys() and all(
        torch.allclose(buffer.double(), others[name].double(), rtol=1e-3, atol=1e-5, equal_nan=True)
        for name, buffer in buffers.items()
    )
