"""Lowering of `grid_sample` and its gradients: interpolation of images and volumes at computed coordinates.

Along each dimension a coordinate has a few weighted neighbours. The value is a sum over all their combinations.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import dataclass
from functools import reduce

from solvent.ml.capture.graph.builder import Builder, Ref, Shape, join
from solvent.ml.capture.lowering.base import Application, integer, lowers, tensor
from solvent.ml.capture.lowering.elementwise import choose, float_remainder, nearest_whole, product, rounded
from solvent.ml.capture.lowering.sums import matrix, sum_over
from solvent.ml.capture.lowering.upsampling import cubic, cubic_slope
from solvent.runtime.commitments import element_count

LINEAR, NEAREST, CUBIC = 0, 1, 2
ZEROS, EDGE, MIRROR = 0, 1, 2
"""PyTorch's codes for the modes."""


@dataclass(frozen=True, slots=True)
class Neighbour:
    """A neighbour along one dimension: its index, its weight, and the weight's derivative by the coordinate."""

    number: Ref
    weight: Ref
    slope: Ref


@dataclass(frozen=True, slots=True)
class Sampler:
    """Options of `grid_sample`."""

    builder: Builder
    mode: int
    padding: int
    is_aligned: bool

    def neighbours(self, place: Ref, size: int) -> list[Neighbour]:
        """Find the neighbours of coordinates in [-1, 1] along one dimension."""
        builder = self.builder
        scale = (size - 1) / 2 if self.is_aligned else size / 2
        place = self._mul(builder.emit("add", [place, builder.constant(1.0)]), scale)
        if not self.is_aligned:
            place = builder.emit("sub", [place, builder.constant(0.5)])
        speed = builder.constant(scale)
        if self.mode != CUBIC:
            place, turn = self._kept_inside(place, size)
            speed = builder.emit("mul", [speed, turn])
        return [
            self._counted(place, at, weight, builder.emit("mul", [slope, speed]), size)
            for at, weight, slope in self._weights(place)
        ]

    def _mul(self, ref: Ref, number: float) -> Ref:
        return self.builder.emit("mul", [ref, self.builder.constant(number)])

    def _weights(self, place: Ref) -> Iterator[tuple[Ref, Ref, Ref]]:
        """(the neighbour's index, its weight, the weight's derivative)."""
        builder = self.builder
        one, none = builder.constant(1.0), builder.constant(0.0)
        if self.mode == NEAREST:
            yield nearest_whole(builder, place), one, none
            return
        low = rounded(builder, "floor", place)
        if self.mode == LINEAR:
            after = builder.emit("sub", [place, low])
            yield low, builder.emit("sub", [one, after]), builder.constant(-1.0)
            yield builder.emit("add", [low, one]), after, one
            return
        for tap in (-1.0, 0.0, 1.0, 2.0):
            at = builder.emit("add", [low, builder.constant(tap)])
            apart = builder.emit("sub", [place, at])
            yield at, cubic(builder, apart, -0.75), cubic_slope(builder, apart, -0.75)

    def _counted(self, place: Ref, at: Ref, weight: Ref, slope: Ref, size: int) -> Neighbour:
        """Clamp a neighbour to the dimension. Outside it are zeros, or what the padding mode specifies."""
        builder, last = self.builder, self.builder.constant(size - 1.0)
        none = builder.constant(0.0)
        if self.mode == CUBIC:
            at = self._kept_inside(at, size)[0]
        kept = builder.emit("minimum", [builder.emit("maximum", [at, none]), last])
        is_inside = builder.emit("equal", [kept, at])
        weight, slope = (choose(builder, is_inside, factor, none) for factor in (weight, slope))
        return Neighbour(builder.emit("cast", [kept], [1]), weight, slope)

    def _kept_inside(self, place: Ref, size: int) -> tuple[Ref, Ref]:
        """Apply the padding mode to coordinates. Also returns its derivative: 1, -1 or 0."""
        builder, turn = self.builder, self.builder.constant(1.0)
        if self.padding == ZEROS:
            return place, turn
        if self.padding == MIRROR:
            place, turn = self._mirrored(place, size)
        none, last = builder.constant(0.0), builder.constant(size - 1.0)
        is_within = builder.emit("mul", [builder.emit("less", [none, place]), builder.emit("less", [place, last])])
        kept = builder.emit("minimum", [builder.emit("maximum", [place, none]), last])
        return kept, choose(builder, is_within, turn, none)

    def _mirrored(self, place: Ref, size: int) -> tuple[Ref, Ref]:
        """Reflect coordinates at the outermost elements, or at their outer edges."""
        builder = self.builder
        low, wide = (0.0, size - 1.0) if self.is_aligned else (-0.5, float(size))
        if wide == 0:
            return builder.emit("mul", [place, builder.constant(0.0)]), builder.constant(0.0)
        from_low = builder.emit("sub", [place, builder.constant(low)])
        is_before = builder.emit("less", [from_low, builder.constant(0.0)])
        apart, span = builder.emit("abs", [from_low]), builder.constant(wide)
        rest = float_remainder(builder, apart, span)
        turns = rounded(builder, "floor", builder.emit("div", [apart, span]))
        half = self._mul(turns, 0.5)
        is_even = builder.emit("equal", [half, rounded(builder, "floor", half)])
        there = choose(builder, is_even, rest, builder.emit("sub", [span, rest]))
        turn = choose(builder, builder.emit("equal", [is_even, is_before]), -1.0, 1.0)
        return builder.emit("add", [there, builder.constant(low)]), turn


@dataclass(frozen=True, slots=True)
class Reading:
    """All coordinates of a grid [N, ..., dimensions] in images of ``shape`` [N, C, ...]."""

    builder: Builder
    shape: Shape
    sides: list[list[Neighbour]]
    """The neighbours along each dimension of the images."""

    @classmethod
    def of(cls, builder: Builder, node: Application, images: Ref, grid: Ref, at: int) -> Reading:
        """``at``: where the options begin among the arguments."""
        sampler = Sampler(builder, *node.args[at : at + 3])
        shape, places = builder.shape(images), builder.shape(grid)
        sides = []
        for axis, size in enumerate(shape[2:]):
            view = builder.view(grid).slice(len(places) - 1, places[-1] - 1 - axis, 1)  # the width comes first
            sides.append(sampler.neighbours(builder.reshape(builder.seen(grid, view), places[:-1]), size))
        return cls(builder, shape, sides)

    def combinations(self) -> Iterator[tuple[tuple[Neighbour, ...], Ref]]:
        """Neighbours, one for each dimension, and the number of their row among all elements."""
        builder = self.builder
        samples = builder.emit("iota", (), (0, 1, self.shape[0]))
        for combination in itertools.product(*self.sides):
            rank = len(builder.shape(combination[0].number))
            row = builder.reshape(samples, (self.shape[0], *(1,) * (rank - 1)))
            for neighbour, size in zip(combination, self.shape[2:], strict=True):
                row = builder.emit("add", [builder.emit("mul", [row, integer(builder, size)]), neighbour.number])
            yield combination, builder.materialise(row)

    def weight(self, combination: tuple[Neighbour, ...], steep: int | None = None) -> Ref:
        """Return the product of the weights, as a column. Dimension ``steep`` contributes its derivative instead."""
        factors = [neighbour.slope if axis == steep else neighbour.weight for axis, neighbour in enumerate(combination)]
        combined = product(self.builder, *factors)
        return self.builder.reshape(combined, (*self.builder.shape(combination[0].number), 1))

    def rows(self, images: Ref) -> Ref:
        """[N, C, ...] with the channels last, as a matrix."""
        return matrix(self.builder, channels_last(self.builder, images), self.elements)

    @property
    def elements(self) -> int:
        return element_count(self.shape) // self.shape[1]


def channels_last(builder: Builder, images: Ref) -> Ref:
    rank = len(builder.shape(images))
    return builder.permute(images, (0, *range(2, rank), 1))


def _channels_second(builder: Builder, images: Ref) -> Ref:
    rank = len(builder.shape(images))
    return builder.permute(images, (0, rank - 1, *range(1, rank - 1)))


def _sum(builder: Builder, terms: list[Ref]) -> Ref:
    return reduce(lambda total, other: builder.emit("add", [total, other]), terms)


@lowers("aten.grid_sampler_2d.default", "aten.grid_sampler_3d.default")
def grid_sample(builder: Builder, node: Application) -> Ref:
    images, grid = node.args[:2]
    reading = Reading.of(builder, node, images, grid, 2)
    table = reading.rows(images)
    terms = [
        builder.emit("mul", [reading.weight(combination), builder.emit("take_rows", [table, row])])
        for combination, row in reading.combinations()
    ]
    return _channels_second(builder, _sum(builder, terms))


@lowers("aten.grid_sampler_2d_backward.default", "aten.grid_sampler_3d_backward.default")
def grid_sample_backward(builder: Builder, node: Application) -> tuple[Ref | None, Ref | None]:
    gradient, images, grid = node.args[:3]
    wanted = node.argument(6, "output_mask", (True, True))
    reading = Reading.of(builder, node, images, grid, 3)
    output_gradient, table = channels_last(builder, gradient), reading.rows(images)
    of_pictures, of_grid = list[Ref](), list[list[Ref]]([] for _ in reading.sides)
    for combination, row in reading.combinations():
        if wanted[0]:
            share = builder.materialise(builder.emit("mul", [reading.weight(combination), output_gradient]))
            of_pictures.append(builder.emit("scatter_rows", [share, row], (reading.elements,)))
        if wanted[1]:
            projected = sum_over(
                builder, builder.emit("mul", [output_gradient, builder.emit("take_rows", [table, row])]), -1
            )
            projected = builder.reshape(projected, (*builder.shape(projected), 1))
            for axis, terms in enumerate(of_grid):
                terms.append(builder.emit("mul", [reading.weight(combination, axis), projected]))
    shape = (reading.shape[0], *reading.shape[2:], reading.shape[1])
    return (
        _channels_second(builder, builder.reshape(_sum(builder, of_pictures), shape)) if wanted[0] else None,
        join(builder, [_sum(builder, terms) for terms in reversed(of_grid)], len(shape) - 1) if wanted[1] else None,
    )


@lowers("aten.affine_grid_generator.default")
def affine_grid(builder: Builder, node: Application) -> Ref:
    """Transform an image's coordinates by matrices [N, dimensions, dimensions + 1], to [N, ..., dimensions]."""
    matrices, size, is_aligned = node.args
    sides, rank = size[2:], len(size) - 2
    columns = []
    for axis in reversed(range(rank)):
        count = sides[axis]
        reach = 1.0 if is_aligned else (count - 1) / count
        step = 2 * reach / (count - 1) if count > 1 else 0.0
        numbers = builder.emit("cast", [builder.emit("iota", (), (0, 1, count))], [0])
        start = builder.constant(-reach if count > 1 else 0.0)
        place = builder.emit("add", [builder.emit("mul", [numbers, builder.constant(step)]), start])
        wide = builder.expand(builder.reshape(place, (count, *(1,) * (rank - axis - 1))), tuple(sides))
        columns.append(builder.reshape(wide, (element_count(tuple(sides)), 1)))
    columns.append(tensor(builder, builder.constant(1.0, (element_count(tuple(sides)), 1))))
    base = builder.expand(
        builder.unsqueeze(join(builder, columns, 1)), (size[0], element_count(tuple(sides)), rank + 1)
    )
    return builder.reshape(builder.batch_matmul(base, builder.permute(matrices, (0, 2, 1))), node.shape)
