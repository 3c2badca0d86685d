"""What is known about a tensor at the real and at the padded positions of a batch, whatever the weights are.

A *token axis* of a tensor runs over the positions of a sequence. It is named by its stride, so a reshape keeps it. The
samples are always a tensor's outermost dimension. Attention's scores have two token axes, so four kinds of elements.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum
from itertools import combinations, pairwise
from typing import NamedTuple

from solvent.ml.exact.views import View, contiguous_strides

HUGE = 1e38
"""The size from which a number absorbs an activation that is added to it, as the values of attention masks do."""


class Unproven(Exception):
    """Padding may change the result."""


class Unknown(Enum):
    """Elements that are not one known number. Activations are taken to be finite, and far below `HUGE`."""

    KEPT = "as in the padded program"
    UNBOUNDED = "as in the padded program, but perhaps huge, as in a causal mask or that of another text"
    CHANGED = "may differ once padding is not computed"


KEPT = Unknown.KEPT
UNBOUNDED = Unknown.UNBOUNDED
CHANGED = Unknown.CHANGED

Cell = float | Unknown
"""What holds for all elements of one kind."""
Padded = frozenset[int]
"""A kind of elements: the token axes along which they are at a padded position."""
REAL: Padded = frozenset()


class Tokens(NamedTuple):
    """The shape of an attention mask, and the positions that are real in every sample."""

    samples: int
    length: int
    always_real: frozenset[int]

    @property
    def positions(self) -> int:
        return self.samples * self.length


@dataclass(frozen=True)
class Facts:
    """A tensor's token ``axes``, and the cell of each kind of its elements."""

    axes: frozenset[int]
    cells: Mapping[Padded, Cell]

    @classmethod
    def build(cls, axes: Iterable[int], cell_at: Callable[[Padded], Cell]) -> Facts:
        """Tabulate a function, without the axes on which it does not depend."""
        candidates = frozenset(axes)
        cells = {padded: cell_at(padded) for padded in list_kinds(candidates)}
        needed = frozenset(
            axis for axis in candidates if any(cell != cells[padded - {axis}] for padded, cell in cells.items())
        )
        return cls(needed, {padded: cells[padded] for padded in list_kinds(needed)})

    @classmethod
    def everywhere(cls, cell: Cell) -> Facts:
        return cls(frozenset(), {REAL: cell})

    def at(self, padded: Padded) -> Cell:
        return self.cells[padded & self.axes]

    def moved(self, new_axes: Mapping[int, int]) -> Facts:
        """Return the facts under other strides. Along an axis that has no new stride, all positions are real."""

        def cell_at(padded: Padded) -> Cell:
            return self.at(frozenset(old for old, new in new_axes.items() if new in padded))

        return Facts.build(new_axes.values(), cell_at)

    def without_axes(self) -> Facts:
        """Return what holds for every element. Raises `Unproven` if padding would spread to real positions."""
        if not self.axes:
            return self
        cell = combine(self.cells.values())
        if cell is CHANGED:
            raise Unproven
        return Facts.everywhere(cell)


ALL_KEPT = Facts.everywhere(KEPT)


def list_kinds(axes: frozenset[int]) -> list[Padded]:
    """Return every subset of the axes."""
    return [frozenset(some) for count in range(len(axes) + 1) for some in combinations(sorted(axes), count)]


def is_huge(cell: Cell) -> bool:
    """Return whether elements may be `HUGE`, or NaN."""
    return cell is UNBOUNDED if isinstance(cell, Unknown) else not abs(cell) < HUGE


def combine(cells: Iterable[Cell]) -> Unknown:
    """Return the cell of any function of these that keeps activations finite. Raises `Unproven`."""
    operands = list(cells)
    if not any(map(is_huge, operands)):
        return CHANGED if CHANGED in operands else KEPT
    if CHANGED in operands:
        raise Unproven
    return UNBOUNDED


class _Dimension(NamedTuple):
    """A dimension of a view: its ``stride`` in the tensor that is read, and its ``new_stride`` in a copy."""

    size: int
    stride: int
    new_stride: int


def follow_view(facts: Facts, elements: int, view: View, tokens: Tokens) -> Facts:
    """Return the facts of a contiguous copy of a view into a tensor of so many ``elements``. Raises `Unproven`."""
    if not facts.axes:
        return facts
    sample = elements // tokens.samples
    bounds = sorted({1, sample, *facts.axes, *(axis * tokens.length for axis in facts.axes)})
    dimensions = _split_dimensions(view, bounds)
    if any(stride < 0 or (stride > sample and stride % sample) for _, stride, _ in dimensions):
        return facts.without_axes()

    # An element's offset is a number with one digit between each two bounds. No digit may carry into the next.
    new_axes = {}
    for low, high in pairwise(bounds):
        inside = [dimension for dimension in dimensions if low <= dimension.stride < high]
        first = view.offset % high // low
        last = first + sum((size - 1) * stride // low for size, stride, _ in inside)
        if high % low or last >= high // low or any(dimension.stride % low for dimension in inside):
            return facts.without_axes()
        if low not in facts.axes:
            continue
        if high != low * tokens.length:
            return facts.without_axes()
        if [(size, stride) for size, stride, _ in inside] == [(tokens.length, low)]:
            new_axes[low] = inside[0].new_stride
        elif not tokens.always_real.issuperset(range(first, last + 1)):
            return facts.without_axes()
    if new_axes and not _keeps_samples(view, dimensions, sample, tokens.samples):
        return facts.without_axes()
    return facts.moved(new_axes)


def _split_dimensions(view: View, bounds: list[int]) -> list[_Dimension]:
    """Return a view's dimensions that move, each split where it crosses one of the ascending ``bounds``."""
    dimensions = []
    for whole in zip(view.shape, view.strides, contiguous_strides(view.shape), strict=True):
        size, stride, new_stride = whole
        if size == 1 or stride == 0:
            continue
        for bound in bounds:
            inner, remainder = divmod(bound, stride)
            if not remainder and 1 < inner < size and size % inner == 0:
                dimensions.append(_Dimension(inner, stride, new_stride))
                size //= inner
                stride = bound
                new_stride *= inner
        dimensions.append(_Dimension(size, stride, new_stride))
    return dimensions


def _keeps_samples(view: View, dimensions: list[_Dimension], sample: int, samples: int) -> bool:
    """Return whether each sample of the view reads only that sample, which has ``sample`` elements."""
    outer = [dimension for dimension in dimensions if dimension.stride >= sample]
    new_sample = math.prod(view.shape) // samples
    is_in_order = all(new_stride == stride // sample * new_sample for _, stride, new_stride in outer)
    return is_in_order and view.offset < sample and math.prod(dimension.size for dimension in outer) == samples
