"""Lowering of image resizing and interpolation."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.lowering.base import Application, first, lowers
from solvent.ml.capture.lowering.elementwise import choose, rounded
from solvent.ml.capture.lowering.sums import product_along, sum_over
from solvent.runtime.vm.opcodes import Opcode


@lowers("aten.upsample_nearest2d.default")
def upsample(builder: Builder, node: Application) -> Ref:
    source, shape = first(node), builder.shape(first(node))
    scale = _multiples(shape, node.shape)
    if scale is None:
        resized: Ref = resize(builder, node)
        return resized
    count, channels, rows, columns = shape
    split = builder.reshape(source, (count, channels, rows, 1, columns, 1))
    return builder.reshape(builder.expand(split, (count, channels, rows, scale[0], columns, scale[1])), node.shape)


@lowers("aten.upsample_nearest2d_backward.default")
def upsample_backward(builder: Builder, node: Application) -> Ref:
    gradient, shape = node.args[0], tuple(node.args[2])
    scale = _multiples(shape, builder.shape(gradient))
    if scale is None:
        reduced: Ref = resize_backward(builder, node)
        return reduced
    count, channels, rows, columns = shape
    split = builder.reshape(gradient, (count, channels, rows, scale[0], columns, scale[1]))
    return builder.reshape(sum_over(builder, split, [3, 5]), shape)


def _multiples(small: Sequence[int], large: Sequence[int]) -> tuple[int, int] | None:
    """Return the scale factors of height and width, if they are integers."""
    if any(output_size % size for size, output_size in zip(small[-2:], large[-2:], strict=True)):
        return None
    return large[-2] // small[-2], large[-1] // small[-1]


def _nearest_taps(builder: Builder, size: int, new: int, step: float, shift: float) -> Ref:
    """A matrix [new size, old size] that has a 1 at the old pixel that counts."""
    coordinate = builder.emit("add", [_numbers(builder, new), builder.constant(shift)])
    coordinate = rounded(builder, "floor", builder.emit("mul", [coordinate, builder.constant(step)]))
    coordinate = builder.emit("minimum", [coordinate, builder.constant(size - 1.0)])
    chosen = builder.emit("equal", [builder.reshape(coordinate, (new, 1)), _numbers(builder, size)])
    return builder.materialise(builder.emit("cast", [chosen], [0]))


def _numbers(builder: Builder, count: int) -> Ref:
    """0, 1, 2, ... as floats."""
    return builder.step(Opcode.I32_TO_F32, builder.emit("iota", (), (0, 1, count)))


def _step(size: int, new: int, scales: Sequence[float | None], axis: int) -> float:
    """Return the width of an output pixel, in input pixels."""
    scale = scales[axis] if axis < len(scales) else None
    return size / new if scale is None else 1 / scale


NEAREST = ("upsample_nearest1d", "upsample_nearest3d", *(f"_upsample_nearest_exact{rank}d" for rank in (1, 2, 3)))
SMOOTH = (
    "upsample_linear1d",
    "upsample_bilinear2d",
    "upsample_bicubic2d",
    "upsample_trilinear3d",
    "_upsample_bilinear2d_aa",
    "_upsample_bicubic2d_aa",
)


@lowers(*(f"aten.{name}.default" for name in (*NEAREST, *SMOOTH)))
def resize(builder: Builder, node: Application) -> Ref:
    """Each spatial dimension times a matrix with a few neighbouring weights a row."""
    result: Ref = first(node)
    for axis, weights in _weights(builder, node, builder.shape(result), node.shape, 2):
        result = product_along(builder, result, axis, builder.permute(weights, (1, 0)))
    return result


@lowers(*(f"aten.{name}_backward.default" for name in (*NEAREST, *SMOOTH)))
def resize_backward(builder: Builder, node: Application) -> Ref:
    result: Ref = first(node)
    for axis, weights in _weights(builder, node, tuple(node.args[2]), builder.shape(result), 3):
        result = product_along(builder, result, axis, weights)
    return result


def _weights(
    builder: Builder, node: Application, shape: Sequence[int], output_shape: Sequence[int], at: int
) -> Iterator[tuple[int, Ref]]:
    """Return each spatial dimension with its interpolation matrix [new size, old size].

    The node's argument ``at`` is ``align_corners``, if it has one. The scales follow.
    """
    nearest = "nearest" in node.name
    align_corners, scales = (False, node.args[at:]) if nearest else (node.args[at], node.args[at + 1 :])
    for axis, (size, new) in enumerate(zip(shape[2:], output_shape[2:], strict=True)):
        step = _step(size, new, scales, axis)
        if nearest:
            yield 2 + axis, _nearest_taps(builder, size, new, step, 0.5 if "exact" in node.name else 0.0)
            continue
        shift = 0.5 * step - 0.5
        if align_corners:
            step, shift = (size - 1) / max(1, new - 1), 0.0
        position = builder.emit("mul", [builder.reshape(_numbers(builder, new), (new, 1)), builder.constant(step)])
        position = builder.emit("add", [position, builder.constant(shift)])
        if "_aa" in node.name:
            yield 2 + axis, _smooth(builder, position, size, max(1.0, step), is_cubic="cubic" in node.name)
        else:
            yield 2 + axis, (_cubic_taps if "cubic" in node.name else _hats)(builder, position, size)


def _hats(builder: Builder, coordinate: Ref, size: int) -> Ref:
    """max(0, 1 - |coordinate - column|), with the coordinate clamped to the input."""
    coordinate = builder.emit("maximum", [coordinate, builder.constant(0.0)])
    coordinate = builder.emit("minimum", [coordinate, builder.constant(float(size - 1))])
    return _hat(builder, builder.emit("sub", [coordinate, _numbers(builder, size)]))


def _hat(builder: Builder, distance: Ref) -> Ref:
    height = builder.emit("sub", [builder.constant(1.0), builder.emit("abs", [distance])])
    return builder.emit("maximum", [height, builder.constant(0.0)])


def cubic(builder: Builder, distance: Ref, a: float) -> Ref:
    """Keys's kernel (1981): (a + 2) d^3 - (a + 3) d^2 + 1 up to 1, a (d^3 - 5 d^2 + 8 d - 4) up to 2, else 0."""
    near, far = (a + 2, -(a + 3), 0.0, 1.0), (a, -5 * a, 8 * a, -4 * a)
    return _piecewise_polynomial(builder, builder.emit("abs", [distance]), near, far)


def cubic_derivative(builder: Builder, distance: Ref, a: float) -> Ref:
    """Return the derivative of `cubic` by the distance, which may be negative."""
    near, far = (3 * (a + 2), -2 * (a + 3), 0.0), (3 * a, -10 * a, 8 * a)
    value = _piecewise_polynomial(builder, builder.emit("abs", [distance]), near, far)
    return choose(builder, builder.emit("less", [distance, builder.constant(0.0)]), builder.emit("neg", [value]), value)


def _piecewise_polynomial(builder: Builder, size: Ref, near: Sequence[float], far: Sequence[float]) -> Ref:
    """One polynomial below 1, another below 2, and 0 beyond."""

    def polynomial(factors: Sequence[float]) -> Ref:
        result: Ref = builder.constant(factors[0])
        for factor in factors[1:]:
            result = builder.emit("add", [builder.emit("mul", [result, size]), builder.constant(factor)])
        return result

    outer = choose(builder, builder.emit("less", [size, builder.constant(2.0)]), polynomial(far), 0.0)
    return choose(builder, builder.emit("less", [size, builder.constant(1.0)]), polynomial(near), outer)


def _cubic_taps(builder: Builder, coordinate: Ref, size: int) -> Ref:
    """Four neighbours; those beyond the edge are the pixels at the edge."""
    start, column = rounded(builder, "floor", coordinate), _numbers(builder, size)
    total: Ref | None = None
    for tap in (-1.0, 0.0, 1.0, 2.0):
        at = builder.emit("add", [start, builder.constant(tap)])
        weight = cubic(builder, builder.emit("sub", [coordinate, at]), -0.75)
        clamped = builder.emit("maximum", [at, builder.constant(0.0)])
        clamped = builder.emit("minimum", [clamped, builder.constant(float(size - 1))])
        term = choose(builder, builder.emit("equal", [clamped, column]), weight, 0.0)
        total = term if total is None else builder.emit("add", [total, term])
    assert total is not None
    return builder.materialise(total)


def _smooth(builder: Builder, coordinate: Ref, size: int, width: float, *, is_cubic: bool) -> Ref:
    """Antialiased: the kernel is as wide as a new pixel, and the weights of each row sum up to 1."""
    distance = builder.emit("sub", [coordinate, _numbers(builder, size)])
    distance = builder.emit("mul", [distance, builder.constant(1 / width)])
    weights = cubic(builder, distance, -0.5) if is_cubic else _hat(builder, distance)
    sums = builder.reshape(sum_over(builder, weights, 1), (builder.shape(weights)[0], 1))
    return builder.materialise(builder.emit("div", [weights, sums]))


@lowers(*(f"aten.replication_pad{rank}d_backward.default" for rank in (1, 2, 3)))
def repeated_edge_backward(builder: Builder, node: Application) -> Ref:
    """Lower the gradient of replicated padding, which is added to the edge."""
    result, sides = first(node), node.args[2]
    for number in range(len(sides) // 2):
        axis, before = len(node.shape) - 1 - number, sides[2 * number]
        size, output_size = node.shape[axis], builder.shape(result)[axis]
        coordinate = builder.emit("sub", [_numbers(builder, output_size), builder.constant(float(before))])
        coordinate = builder.emit("maximum", [coordinate, builder.constant(0.0)])
        coordinate = builder.emit("minimum", [coordinate, builder.constant(size - 1.0)])
        chosen = builder.emit("equal", [builder.reshape(coordinate, (output_size, 1)), _numbers(builder, size)])
        result = product_along(builder, result, axis, builder.materialise(builder.emit("cast", [chosen], [0])))
    return result
