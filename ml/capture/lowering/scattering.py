"""Lowering of `scatter_reduce`, `index_reduce` and `masked_scatter`."""

from __future__ import annotations

from solvent.ml.capture.graph.builder import Builder, Ref, Shape
from solvent.ml.capture.lowering.base import Application, integer, lowers, require
from solvent.ml.capture.lowering.elementwise import choose
from solvent.ml.capture.lowering.indexing import MAX_COMPARED, flat_indices, take_rows
from solvent.ml.capture.lowering.sums import multiply_all, running_sum, sum_over
from solvent.runtime.commitments import element_count

NEUTRAL = {"amax": float("-inf"), "amin": float("inf"), "prod": 1.0}
MAX_COUNTED = 2**24
"""The most positions that float32 counts exactly."""


@lowers("aten.scatter_reduce.two")
def scatter_reduce(builder: Builder, node: Application) -> Ref:
    source, axis, index, values, mode = node.args[:5]
    view = builder.view(values)
    for other, size in enumerate(builder.shape(index)):
        view = view.slice(other, 0, size)
    values = builder.seen(values, view)
    return _reduce(builder, source, axis % len(node.shape), index, values, mode, node.argument(5, "include_self", True))


@lowers("aten.index_reduce.default")
def index_reduce(builder: Builder, node: Application) -> Ref:
    source, axis, index, values, mode = node.args[:5]
    axis %= len(node.shape)
    aligned_index = builder.reshape(index, (*builder.shape(index), *(1,) * (len(node.shape) - axis - 1)))
    positions = builder.materialise(builder.expand(aligned_index, builder.shape(values)))
    return _reduce(builder, source, axis, positions, values, mode, node.argument(5, "include_self", True))


def _reduce(builder: Builder, source: Ref, axis: int, index: Ref, values: Ref, mode: str, include_self: bool) -> Ref:
    if mode not in ("sum", "mean"):
        return _compare(builder, source, axis, index, values, mode, include_self)
    shape = builder.shape(source)
    positions = builder.materialise(flat_indices(builder, source, axis, index))

    def summed(values: Ref) -> Ref:
        rows = builder.reshape(values, (*builder.shape(values), 1))
        return builder.reshape(builder.emit("scatter_rows", [rows, positions], (element_count(shape),)), shape)

    result, count = summed(values), summed(builder.constant(1.0, builder.shape(index)))
    is_untouched = builder.emit("equal", [count, builder.constant(0.0)])
    own = source if include_self else choose(builder, is_untouched, source, 0.0)
    total = builder.emit("add", [own, result])
    if mode == "sum":
        return total
    count = builder.emit("add", [count, builder.constant(1.0)]) if include_self else count
    return builder.emit("div", [total, builder.emit("maximum", [count, builder.constant(1.0)])])


def _compare(builder: Builder, source: Ref, axis: int, index: Ref, values: Ref, mode: str, include_self: bool) -> Ref:
    """Compare every position along the dimension with every index."""
    shape, index_shape = builder.shape(source), builder.shape(index)
    fits = all(size == other for at, (size, other) in enumerate(zip(shape, index_shape, strict=True)) if at != axis)
    require(
        fits and builder.dtype(source) == "f32",
        f"{mode} by index needs float values, and an index that matches the input in all other dimensions",
    )
    pairs = element_count(index_shape) * shape[axis]
    require(pairs <= MAX_COMPARED, f"{mode} by index compares {pairs:,} pairs, and the limit is {MAX_COMPARED:,}")
    axis_last = [other for other in range(len(shape)) if other != axis] + [axis]
    index, values = (_before_last(builder, builder.permute(operand, axis_last)) for operand in (index, values))
    numbers = builder.reshape(builder.emit("iota", (), (0, 1, shape[axis])), (shape[axis], 1))
    matches = builder.emit("equal", [index, numbers])
    candidates = choose(builder, matches, values, NEUTRAL[mode])
    result = _joined(builder, candidates, mode)
    inverse_order = [axis_last.index(other) for other in range(len(shape))]
    result = builder.permute(result, inverse_order)
    if include_self:
        return builder.emit({"amax": "maximum", "amin": "minimum", "prod": "mul"}[mode], [source, result])
    count = builder.permute(sum_over(builder, builder.emit("cast", [matches], [0]), -1), inverse_order)
    return choose(builder, builder.emit("equal", [count, builder.constant(0.0)]), source, result)


def _before_last(builder: Builder, ref: Ref) -> Ref:
    """Insert a dimension of size 1 before the last."""
    shape = builder.shape(ref)
    return builder.reshape(ref, (*shape[:-1], 1, shape[-1]))


def _joined(builder: Builder, rows: Ref, mode: str) -> Ref:
    """Return the largest, the smallest or the product of each row."""
    shape = builder.shape(rows)
    if mode == "prod":
        multiplied: Ref = multiply_all(builder, Application("aten.prod.dim_int", (rows, -1), {}, shape[:-1], None))
        return multiplied
    if mode == "amin":
        return builder.emit("neg", [builder.emit_all("row_max", [builder.emit("neg", [rows])])[0]])
    return builder.emit_all("row_max", [rows])[0]


# -- By mask ----------------------------------------------------------------------------------------------------------


def _rank_selected(builder: Builder, mask: Ref, shape: Shape) -> tuple[Ref, Ref]:
    """(the mask as a row, the number of selected positions before each selected one)."""
    flat = builder.reshape(builder.expand(mask, shape), (element_count(shape),))
    counted = running_sum(builder, builder.reshape(builder.emit("cast", [flat], [0]), (1, element_count(shape))))
    rank = builder.reshape(builder.emit("cast", [counted], [1]), (element_count(shape),))
    return flat, builder.emit("sub", [rank, integer(builder, 1)])


def _find_units(builder: Builder, mask: Ref, shape: Shape, count: int) -> tuple[Ref, Shape, int]:
    """Return the mask and the shape of the units that are counted, and the elements of each.

    They are single elements, unless there are too many of the ``count`` values. Then the mask must select whole rows.
    """
    if min(count, element_count(shape)) <= MAX_COUNTED:
        return mask, shape, 1
    expanded = builder.view(builder.expand(mask, shape))
    width = shape[-1]
    require(
        expanded.strides[-1] == 0 and count % width == 0 and count // width <= MAX_COUNTED,
        f"{count:,} values exceed the limit of {MAX_COUNTED:,}; use a mask of whole rows, or a smaller batch",
    )
    return builder.seen(mask, expanded.slice(len(shape) - 1, 0, 1)), (*shape[:-1], 1), width


@lowers("aten.masked_scatter.default")
def masked_scatter(builder: Builder, node: Application) -> Ref:
    """Fill the masked positions in order, as multimodal models do to insert image tokens among text."""
    source, mask, values = node.args
    count = element_count(builder.shape(values))
    unit_mask, unit_shape, width = _find_units(builder, mask, node.shape, count)
    flat, rank = _rank_selected(builder, unit_mask, unit_shape)
    units = builder.reshape(values, (count // width, width))
    rows = take_rows(builder, units, builder.emit("select", [flat, rank, integer(builder, 0)]))
    return builder.emit("select", [builder.expand(mask, node.shape), builder.reshape(rows, node.shape), source])


@lowers("aten.masked_scatter_backward.default")
def masked_scatter_backward(builder: Builder, node: Application) -> Ref:
    gradient, mask, sizes = node.args
    count = element_count(tuple(sizes))
    unit_mask, unit_shape, width = _find_units(builder, mask, builder.shape(gradient), count)
    flat, rank = _rank_selected(builder, unit_mask, unit_shape)
    position = builder.materialise(builder.emit("select", [flat, rank, integer(builder, -1)]))
    rows = builder.reshape(gradient, (*builder.shape(position), width))
    return builder.reshape(builder.emit("scatter_rows", [rows, position], (count // width,)), tuple(sizes))
