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
from solvent.ml.capture.lowering.elementwise import choose, float_remainder, product, round_half_even, rounded
from solvent.ml.capture.lowering.sums import matrix, sum_over
from solvent.ml.capture.lowering.upsampling import cubic, cubic_derivative
from solvent.runtime.commitments import element_count

LINEAR, NEAREST, CUBIC = 0, 1, 2
ZEROS, EDGE, MIRROR = 0, 1, 2
"""PyTorch's codes for the modes."""


@dataclass(frozen=True, slots=True)
class Neighbour:
    """A neighbour along one dimension: its index, its weight, and the weight's derivative by the coordinate."""

    number: Ref
    weight: Ref
    derivative: Ref


@dataclass(frozen=True, slots=True)
class Sampler:
    """Options of `grid_sample`."""

    builder: Builder
    mode: int
    padding: int
    is_aligned: bool

    def neighbours(self, coordinate: Ref, size: int) -> list[Neighbour]:
        """Find the neighbours of coordinates in [-1, 1] along one dimension."""
        builder = self.builder
        scale = (size - 1) / 2 if self.is_aligned else size / 2
        coordinate = self._mul(builder.emit("add", [coordinate, builder.constant(1.0)]), scale)
        if not self.is_aligned:
            coordinate = builder.emit("sub", [coordinate, builder.constant(0.5)])
        coordinate_scale = builder.constant(scale)
        if self.mode != CUBIC:
            coordinate, sign = self._apply_padding(coordinate, size)
            coordinate_scale = builder.emit("mul", [coordinate_scale, sign])
        return [
            self._clamp_neighbour(coordinate, index, weight, builder.emit("mul", [derivative, coordinate_scale]), size)
            for index, weight, derivative in self._weights(coordinate)
        ]

    def _mul(self, ref: Ref, number: float) -> Ref:
        return self.builder.emit("mul", [ref, self.builder.constant(number)])

    def _weights(self, coordinate: Ref) -> Iterator[tuple[Ref, Ref, Ref]]:
        """(the neighbour's index, its weight, the weight's derivative)."""
        builder = self.builder
        one, zero = builder.constant(1.0), builder.constant(0.0)
        if self.mode == NEAREST:
            yield round_half_even(builder, coordinate), one, zero
            return
        low = rounded(builder, "floor", coordinate)
        if self.mode == LINEAR:
            fraction = builder.emit("sub", [coordinate, low])
            yield low, builder.emit("sub", [one, fraction]), builder.constant(-1.0)
            yield builder.emit("add", [low, one]), fraction, one
            return
        for tap in (-1.0, 0.0, 1.0, 2.0):
            index = builder.emit("add", [low, builder.constant(tap)])
            distance = builder.emit("sub", [coordinate, index])
            yield index, cubic(builder, distance, -0.75), cubic_derivative(builder, distance, -0.75)

    def _clamp_neighbour(self, coordinate: Ref, index: Ref, weight: Ref, derivative: Ref, size: int) -> Neighbour:
        """Clamp a neighbour to the dimension. Outside it are zeros, or what the padding mode specifies."""
        builder, last = self.builder, self.builder.constant(size - 1.0)
        zero = builder.constant(0.0)
        if self.mode == CUBIC:
            index = self._apply_padding(index, size)[0]
        clamped = builder.emit("minimum", [builder.emit("maximum", [index, zero]), last])
        is_inside = builder.emit("equal", [clamped, index])
        weight, derivative = (choose(builder, is_inside, factor, zero) for factor in (weight, derivative))
        return Neighbour(builder.emit("cast", [clamped], [1]), weight, derivative)

    def _apply_padding(self, coordinate: Ref, size: int) -> tuple[Ref, Ref]:
        """Apply the padding mode to coordinates. Also returns its derivative: 1, -1 or 0."""
        builder, sign = self.builder, self.builder.constant(1.0)
        if self.padding == ZEROS:
            return coordinate, sign
        if self.padding == MIRROR:
            coordinate, sign = self._reflect(coordinate, size)
        zero, last = builder.constant(0.0), builder.constant(size - 1.0)
        is_within = builder.emit(
            "mul", [builder.emit("less", [zero, coordinate]), builder.emit("less", [coordinate, last])]
        )
        clamped = builder.emit("minimum", [builder.emit("maximum", [coordinate, zero]), last])
        return clamped, choose(builder, is_within, sign, zero)

    def _reflect(self, coordinate: Ref, size: int) -> tuple[Ref, Ref]:
        """Reflect coordinates at the outermost elements, or at their outer edges."""
        builder = self.builder
        low, width = (0.0, size - 1.0) if self.is_aligned else (-0.5, float(size))
        if width == 0:
            return builder.emit("mul", [coordinate, builder.constant(0.0)]), builder.constant(0.0)
        from_low = builder.emit("sub", [coordinate, builder.constant(low)])
        is_before = builder.emit("less", [from_low, builder.constant(0.0)])
        distance, span = builder.emit("abs", [from_low]), builder.constant(width)
        remainder = float_remainder(builder, distance, span)
        reflections = rounded(builder, "floor", builder.emit("div", [distance, span]))
        half = self._mul(reflections, 0.5)
        is_even = builder.emit("equal", [half, rounded(builder, "floor", half)])
        reflected = choose(builder, is_even, remainder, builder.emit("sub", [span, remainder]))
        sign = choose(builder, builder.emit("equal", [is_even, is_before]), -1.0, 1.0)
        return builder.emit("add", [reflected, builder.constant(low)]), sign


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
        shape, grid_shape = builder.shape(images), builder.shape(grid)
        sides = []
        for axis, size in enumerate(shape[2:]):
            view = builder.view(grid).slice(len(grid_shape) - 1, grid_shape[-1] - 1 - axis, 1)  # the width comes first
            sides.append(sampler.neighbours(builder.reshape(builder.seen(grid, view), grid_shape[:-1]), size))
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

    def weight(self, combination: tuple[Neighbour, ...], gradient_axis: int | None = None) -> Ref:
        """Return the product of the weights, as a column. ``gradient_axis`` contributes its derivative instead."""
        factors = [tap.derivative if axis == gradient_axis else tap.weight for axis, tap in enumerate(combination)]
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
    mask = node.argument(6, "output_mask", (True, True))
    reading = Reading.of(builder, node, images, grid, 3)
    output_gradient, table = channels_last(builder, gradient), reading.rows(images)
    grad_input, grad_grid = list[Ref](), list[list[Ref]]([] for _ in reading.sides)
    for combination, row in reading.combinations():
        if mask[0]:
            contribution = builder.materialise(builder.emit("mul", [reading.weight(combination), output_gradient]))
            grad_input.append(builder.emit("scatter_rows", [contribution, row], (reading.elements,)))
        if mask[1]:
            projected = sum_over(
                builder, builder.emit("mul", [output_gradient, builder.emit("take_rows", [table, row])]), -1
            )
            projected = builder.reshape(projected, (*builder.shape(projected), 1))
            for axis, terms in enumerate(grad_grid):
                terms.append(builder.emit("mul", [reading.weight(combination, axis), projected]))
    shape = (reading.shape[0], *reading.shape[2:], reading.shape[1])
    return (
        _channels_second(builder, builder.reshape(_sum(builder, grad_input), shape)) if mask[0] else None,
        join(builder, [_sum(builder, terms) for terms in reversed(grad_grid)], len(shape) - 1) if mask[1] else None,
    )


@lowers("aten.affine_grid_generator.default")
def affine_grid(builder: Builder, node: Application) -> Ref:
    """Transform an image's coordinates by matrices [N, dimensions, dimensions + 1], to [N, ..., dimensions]."""
    matrices, size, is_aligned = node.args
    spatial_shape, rank = size[2:], len(size) - 2
    columns = []
    for axis in reversed(range(rank)):
        count = spatial_shape[axis]
        limit = 1.0 if is_aligned else (count - 1) / count
        step = 2 * limit / (count - 1) if count > 1 else 0.0
        numbers = builder.emit("cast", [builder.emit("iota", (), (0, 1, count))], [0])
        start = builder.constant(-limit if count > 1 else 0.0)
        coordinate = builder.emit("add", [builder.emit("mul", [numbers, builder.constant(step)]), start])
        expanded = builder.expand(builder.reshape(coordinate, (count, *(1,) * (rank - axis - 1))), tuple(spatial_shape))
        columns.append(builder.reshape(expanded, (element_count(tuple(spatial_shape)), 1)))
    columns.append(tensor(builder, builder.constant(1.0, (element_count(tuple(spatial_shape)), 1))))
    base = builder.expand(
        builder.unsqueeze(join(builder, columns, 1)), (size[0], element_count(tuple(spatial_shape)), rank + 1)
    )
    return builder.reshape(builder.batch_matmul(base, builder.permute(matrices, (0, 2, 1))), node.shape)
