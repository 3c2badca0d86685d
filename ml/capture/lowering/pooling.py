"""Lowering of 2-D pooling and its gradients."""

from __future__ import annotations

from dataclasses import dataclass, replace

from solvent.ml.capture.graph.builder import Builder, Ref, Shape, join
from solvent.ml.capture.lowering.base import Application, first, integer, lowers, require
from solvent.ml.capture.lowering.convolution import Geometry, pair
from solvent.ml.capture.lowering.views import pad
from solvent.runtime.commitments import element_count


def _pool_attributes(node: Application, at: int, out: Shape) -> tuple[int, ...]:
    """Return the attributes of ``max_pool`` from kernel, stride, padding and dilation, starting at argument ``at``."""
    kernel = pair(node.args[at])
    stride = pair(node.argument(at + 1, "stride") or kernel)
    padding, dilation = pair(node.argument(at + 2, "padding", 0)), pair(node.argument(at + 3, "dilation", 1))
    require(padding == (0, 0) or dilation == (1, 1), "pooling with both padding and dilation is not supported")
    return (*out, *kernel, *stride, *padding, *dilation)


@lowers("aten.max_pool2d_with_indices.default")
def max_pool(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    require(len(builder.shape(first(node))) == 4, "pooling needs a batch dimension; add one with unsqueeze(0)")
    out = node.shapes[0][2:]
    values, indices = builder.emit_all("max_pool", [first(node)], _pool_attributes(node, 1, out))
    return values, indices


@lowers("aten.max_pool2d_with_indices_backward.default")
def max_pool_backward(builder: Builder, node: Application) -> Ref:
    gradient, source, indices = node.args[0], node.args[1], node.args[-1]
    attributes = _pool_attributes(node, 2, builder.shape(gradient)[2:])
    return builder.emit("max_pool_backward", [gradient, indices], (*attributes, *builder.shape(source)[2:]))


@dataclass(frozen=True, slots=True)
class _Average:
    """An average pool. ``counts``: each window's elements, if unequal; ``beyond``: the overhang of ``ceil_mode``."""

    geometry: Geometry
    weights: Ref
    counts: Ref | None
    beyond: tuple[int, int]

    def widen(self, builder: Builder, planes: Ref) -> Ref:
        return pad(builder, planes, [(0, 0, 0), (0, 0, 0), *((0, more, 0) for more in self.beyond)])


def _average(builder: Builder, node: Application, at: int, shape: Shape, out: Shape) -> _Average:
    """Return the pool from one shape to another, whose kernel is argument ``at``."""
    require(len(shape) == 4, "pooling needs a batch dimension; add one with unsqueeze(0)")
    kernel = pair(node.args[at])
    stride, padding = pair(node.argument(at + 1, "stride") or kernel), pair(node.argument(at + 2, "padding", 0))
    counts_padding, divisor = (
        node.argument(at + 4, "count_include_pad", True),
        node.argument(at + 5, "divisor_override"),
    )
    extra_rows, extra_columns = (
        max(0, (out[2 + axis] - 1) * stride[axis] + kernel[axis] - shape[2 + axis] - 2 * padding[axis])
        for axis in (0, 1)
    )
    geometry, window = Geometry(stride, padding, (1, 1), shape[1]), (shape[1], 1, *kernel)
    even = (extra_rows, extra_columns) == (0, 0) and (padding == (0, 0) or counts_padding)
    if even or divisor:
        weights = builder.constant(1 / (divisor or element_count(kernel)), window)
        return _Average(geometry, weights, None, (extra_rows, extra_columns))
    pool = _Average(geometry, builder.constant(1.0, window), None, (extra_rows, extra_columns))
    counted = (1, *shape[1:])
    if counts_padding:
        counted = (1, shape[1], *(size + 2 * edge for size, edge in zip(shape[2:], padding, strict=True)))
        geometry = replace(geometry, padding=(0, 0))
    counts = geometry.forward(builder, pool.widen(builder, builder.constant(1.0, counted)), pool.weights)
    return replace(pool, counts=counts)


@lowers("aten.avg_pool2d.default")
def average_pool(builder: Builder, node: Application) -> Ref:
    pool = _average(builder, node, 1, builder.shape(first(node)), node.shape)
    summed = pool.geometry.forward(builder, pool.widen(builder, first(node)), pool.weights)
    return summed if pool.counts is None else builder.emit("div", [summed, pool.counts])


@lowers("aten.avg_pool2d_backward.default")
def average_pool_backward(builder: Builder, node: Application) -> Ref:
    gradient, shape = node.args[0], builder.shape(node.args[1])
    pool = _average(builder, node, 2, shape, builder.shape(gradient))
    if pool.counts is not None:
        gradient = builder.emit("div", [gradient, pool.counts])
    padded_shape = (*shape[:2], shape[2] + pool.beyond[0], shape[3] + pool.beyond[1])
    result = pool.geometry.input_gradient(builder, gradient, pool.weights, padded_shape)
    return builder.seen(result, builder.view(result).slice(2, 0, shape[2]).slice(3, 0, shape[3]))


# -- Adaptive pools: windows from floor(i size / out) to ceil((i + 1) size / out) -------------------------------------

MAX_UNEVEN = 256
"""The most windows of unequal size, which are computed one by one."""


def _windows(size: int, out: int) -> list[tuple[int, int]]:
    return [(i * size // out, -(-(i + 1) * size // out)) for i in range(out)]


def averaging(builder: Builder, size: int, out: int) -> Ref:
    """A matrix [out, size] that averages every window: 1 / its width within it, else 0.

    Window bounds are quotients of integers below 2^24, so rounding never crosses an integer.
    """
    row = builder.reshape(builder.emit("cast", [builder.emit("iota", (), (0, 1, out))], [0]), (out, 1))
    last, inputs, outputs = builder.constant(out - 1.0), builder.constant(float(size)), builder.constant(float(out))

    def floor_quotient(numbers: Ref) -> Ref:
        return builder.emit("cast", [builder.emit("div", [builder.emit("mul", [numbers, inputs]), outputs])], [1])

    start = floor_quotient(row)
    end = builder.emit("sub", [integer(builder, size), floor_quotient(builder.emit("sub", [last, row]))])
    column = builder.emit("iota", (), (0, 1, size))
    before, within = builder.emit("less", [column, start]), builder.emit("less", [column, end])
    width = builder.emit("cast", [builder.emit("sub", [end, start])], [0])
    share = builder.emit("select", [within, builder.emit("div", [builder.constant(1.0), width]), builder.constant(0.0)])
    return builder.materialise(builder.emit("select", [before, builder.constant(0.0), share]))


def _between(builder: Builder, left: Ref, planes: Ref, right: Ref) -> Ref:
    """left @ plane @ right for every plane."""
    *leading, rows, columns = builder.shape(planes)
    count = element_count(tuple(leading))
    flat = builder.matmul(builder.reshape(planes, (count * rows, columns)), right)
    narrow = builder.reshape(flat, (count, rows, builder.shape(right)[1]))
    result = builder.batch_matmul(builder.expand(builder.unsqueeze(left), (count, *builder.shape(left))), narrow)
    return builder.reshape(result, (*leading, *builder.shape(result)[-2:]))


@lowers("aten._adaptive_avg_pool2d.default")
def adaptive_average(builder: Builder, node: Application) -> Ref:
    """Lower adaptive average pooling to one matmul per axis: a rectangle's average is an average of averages."""
    source, shape = first(node), builder.shape(first(node))
    (rows, columns), (height, width) = shape[-2:], node.shape[-2:]
    if (height, width) == (1, 1):
        return builder.reshape(_means(builder, source), node.shape)
    across = builder.permute(averaging(builder, columns, width), (1, 0))
    return _between(builder, averaging(builder, rows, height), source, across)


def _means(builder: Builder, source: Ref) -> Ref:
    """Return the mean of every plane."""
    *leading, rows, columns = builder.shape(source)
    summed = builder.emit("row_sum", [builder.reshape(source, (element_count(tuple(leading)), rows * columns))])
    return builder.emit("mul", [summed, builder.constant(1 / (rows * columns))])


@lowers("aten._adaptive_avg_pool2d_backward.default")
def adaptive_average_backward(builder: Builder, node: Application) -> Ref:
    gradient, shape = node.args[0], builder.shape(node.args[1])
    (rows, columns), (height, width) = shape[-2:], builder.shape(gradient)[-2:]
    if (height, width) == (1, 1):
        return builder.expand(builder.emit("mul", [gradient, builder.constant(1 / (rows * columns))]), shape)
    down = builder.permute(averaging(builder, rows, height), (1, 0))
    return _between(builder, down, gradient, averaging(builder, columns, width))


def _covering(shape: Shape, out: Shape) -> tuple[int, ...]:
    """Attributes of ``max_pool`` for windows that are all alike and cover the adaptive ones, or are these."""
    step = [size // count or 1 for size, count in zip(shape[-2:], out[-2:], strict=True)]
    taps = [size - (count - 1) * stride for size, count, stride in zip(shape[-2:], out[-2:], step, strict=True)]
    return (*out[-2:], *taps, *step, 0, 0, 1, 1)


@lowers("aten.adaptive_max_pool2d.default")
def adaptive_max(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    shape, out = builder.shape(first(node)), node.shapes[0]
    require(
        all(size >= output_size for size, output_size in zip(shape[-2:], out[-2:], strict=True)),
        f"adaptive max pooling cannot enlarge its input, from {shape} to {out}",
    )
    if all(size % output_size == 0 for size, output_size in zip(shape[-2:], out[-2:], strict=True)):
        values, indices = builder.emit_all("max_pool", [first(node)], _covering(shape, out))
        return values, indices
    require(
        out[-2] * out[-1] <= MAX_UNEVEN,
        f"adaptive max pooling supports at most {MAX_UNEVEN} windows of unequal size; choose an output size that "
        "divides the input size",
    )
    cells = [
        _window_max(builder, first(node), rows, columns)
        for rows in _windows(shape[-2], out[-2])
        for columns in _windows(shape[-1], out[-1])
    ]
    values, indices = (join(builder, list(outputs), len(shape) - 2) for outputs in zip(*cells, strict=True))
    return builder.reshape(values, out), builder.reshape(indices, out)


def _window_max(builder: Builder, source: Ref, rows: tuple[int, int], columns: tuple[int, int]) -> tuple[Ref, Ref]:
    """(the maximum of one window, its index in the plane), each [..., 1]."""
    shape, height, width = builder.shape(source), rows[1] - rows[0], columns[1] - columns[0]
    rank = len(shape)
    view = builder.view(source).slice(rank - 2, rows[0], height).slice(rank - 1, columns[0], width)
    window = builder.reshape(builder.seen(source, view), (*shape[:-2], height * width))
    values, within = builder.emit_all("row_max", [window])
    row = builder.emit("div", [builder.emit("cast", [within], [0]), builder.constant(float(width))])
    skipped = builder.emit("mul", [builder.emit("cast", [row], [1]), integer(builder, shape[-1] - width)])
    index = builder.emit(
        "add", [builder.emit("add", [within, skipped]), integer(builder, rows[0] * shape[-1] + columns[0])]
    )
    return builder.reshape(values, (*shape[:-2], 1)), builder.reshape(index, (*shape[:-2], 1))


@lowers("aten.adaptive_max_pool2d_backward.default")
def adaptive_max_backward(builder: Builder, node: Application) -> Ref:
    """Search each index in windows that cover the adaptive ones. It can match only in its own."""
    gradient, source, indices = node.args
    shape = builder.shape(source)
    attributes = (*_covering(shape, builder.shape(gradient)), *shape[-2:])
    return builder.emit("max_pool_backward", [gradient, indices], attributes)
