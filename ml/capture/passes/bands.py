"""The geometry of `unread_rows`: parts of a tensor that keep their description when it is reshaped."""

from __future__ import annotations

from fractions import Fraction
from typing import NamedTuple

from solvent.ml.capture.graph.builder import Shape
from solvent.ml.exact.views import View, contiguous_strides


class Band(NamedTuple):
    """Of every ``period`` elements in C order, the ``width`` from ``start`` on. Packed, they follow each other."""

    period: int
    start: int
    width: int

    def join(self, other: Band | None) -> Band | None:
        """Return a band that has both, or None for the whole tensor."""
        if other is None or other.period != self.period:
            return None
        start = min(self.start, other.start)
        width = max(self.start + self.width, other.start + other.width) - start
        return Band(self.period, start, width) if width < self.period else None

    def pack(self, view: View) -> View | None:
        """Return the view that reads the same elements from the packed band, or None if it leaves the band."""
        reached = _reach(view, self.period)
        if reached is None or self.join(reached) != self:
            return None
        strides = (stride if stride % self.period else stride // self.period * self.width for stride in view.strides)
        offset = view.offset // self.period * self.width + reached.start - self.start
        return View(offset, view.shape, tuple(strides))


class Cut(NamedTuple):
    """Of every ``group`` indices along an axis, the ``kept`` ones from ``first`` on."""

    group: int
    first: int
    kept: int

    def shorten(self, shape: Shape, axis: int) -> Shape:
        """Return the shape of these indices alone."""
        return (*shape[:axis], shape[axis] // self.group * self.kept, *shape[axis + 1 :])

    def select(self, view: View, axis: int) -> View:
        """Return the part of a view that has these indices. The axis becomes two: the groups, and their indices."""
        size, stride = view.shape[axis], view.strides[axis]
        shape = (*view.shape[:axis], size // self.group, self.kept, *view.shape[axis + 1 :])
        strides = (*view.strides[:axis], stride * self.group, stride, *view.strides[axis + 1 :])
        return View(view.offset + self.first * stride, shape, strides)

    def as_band(self, shape: Shape, axis: int) -> Band:
        """Return the elements of a tensor that have these indices."""
        stride = contiguous_strides(shape)[axis]
        return Band(self.group * stride, self.first * stride, self.kept * stride)


def find_band(view: View, elements: int) -> Band | None:
    """Return the narrowest band that has all which a view reads of a tensor, or None for the whole tensor."""
    strides = [stride for size, stride in zip(view.shape, view.strides, strict=True) if size > 1 and stride > 0]
    bands = (_reach(view, period) for period in (*strides, elements) if elements % period == 0)
    return min(filter(None, bands), key=lambda band: Fraction(band.width, band.period), default=None)


def find_cut(view: View, axis: int, band: Band) -> Cut | None:
    """Return the indices along an axis at which a view reads a band, if they alone decide that."""
    size, stride = view.shape[axis], view.strides[axis]
    if stride <= 0 or any(number % stride for number in band) or size * stride % band.period:
        return None
    first_index = _reach(view.slice(axis, 0, 1), band.period)
    if first_index is None or first_index.start + first_index.width > stride:
        return None
    return Cut(band.period // stride, band.start // stride, band.width // stride)


def _reach(view: View, period: int) -> Band | None:
    """Return the narrowest band of this period that has all which a view reads, or None for the whole tensor."""
    steps = [(size - 1) * stride for size, stride in zip(view.shape, view.strides, strict=True) if stride % period]
    start = view.offset % period
    width = sum(steps) + 1
    if min(steps, default=0) < 0 or start + width > period or width == period:
        return None
    return Band(period, start, width)
