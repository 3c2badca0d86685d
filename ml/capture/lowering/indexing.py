"""Lowering of max, argmax, and reads and writes by index.

An out-of-range index, an error in PyTorch, reads NaN and adds nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from solvent.ml.capture.graph.builder import Builder, Ref, Shape
from solvent.ml.capture.lowering.base import Application, first, integer, lowers, require, tensor
from solvent.ml.capture.lowering.sums import matrix, sum_over
from solvent.ml.exact.views import contiguous_strides
from solvent.runtime.commitments import element_count

MAX_SELECTED = 64
"""Elements of a row that may be chosen or replaced by index: each takes some nodes of the program."""


def _largest(builder: Builder, node: Application, source: Ref) -> tuple[Ref, Ref]:
    """(values, indices) of the maxima along dimensions, which are dropped from the shape."""
    shape = builder.shape(source)
    dims = node.args[1] if len(node.args) > 1 else None
    axes = [dims] if isinstance(dims, int) else list(dims or range(len(shape)))
    axes = [axis % len(shape) for axis in axes]
    kept = [axis for axis in range(len(shape)) if axis not in axes]
    rows = builder.permute(source, [*kept, *axes])
    count = element_count(tuple(shape[axis] for axis in axes))
    rows = builder.reshape(rows, (*(shape[axis] for axis in kept), count))
    if builder.dtype(rows) == "i32":
        return _largest_integers(builder, rows)
    values, indices = builder.emit_all("row_max", [rows])
    return values, indices


def _largest_integers(builder: Builder, rows: Ref) -> tuple[Ref, Ref]:
    """Find the largest integers by their upper halves, then by the rest, since f32 holds both exactly."""
    high, low = halves(builder, rows)
    top = builder.emit_all("row_max", [builder.emit("cast", [high], [0])])[0]
    top = builder.emit("cast", [top], [1])
    is_top = builder.emit("equal", [high, builder.reshape(top, (*builder.shape(top), 1))])
    rest = builder.emit("select", [is_top, builder.emit("cast", [low], [0]), builder.constant(float("-inf"))])
    values, indices = builder.emit_all("row_max", [rest])
    upper = builder.emit("mul", [top, integer(builder, HALF)])
    return builder.emit("add", [upper, builder.emit("cast", [values], [1])]), indices


@lowers("aten.amax.default")
def amax(builder: Builder, node: Application) -> Ref:
    return builder.reshape(_largest(builder, node, first(node))[0], node.shape)


@lowers("aten.amin.default")
def amin(builder: Builder, node: Application) -> Ref:
    largest = _largest(builder, node, negative(builder, first(node)))[0]
    return negative(builder, builder.reshape(largest, node.shape))


def negative(builder: Builder, source: Ref) -> Ref:
    """-x of floats or of integers."""
    is_integer = builder.dtype(source) == "i32"
    return builder.emit("sub", [integer(builder, 0), source]) if is_integer else builder.emit("neg", [source])


@lowers("aten.argmin.default")
def argmin(builder: Builder, node: Application) -> Ref:
    return builder.reshape(_largest(builder, node, negative(builder, first(node)))[1], node.shape)


@lowers("aten.min.default")
def min_all(builder: Builder, node: Application) -> Ref:
    return negative(builder, builder.reshape(_largest(builder, node, negative(builder, first(node)))[0], ()))


@lowers("aten.min.dim")
def min_along(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    values, indices = max_along(builder, replace(node, args=(negative(builder, first(node)), *node.args[1:])))
    return negative(builder, values), indices


@lowers("aten.argmax.default")
def argmax(builder: Builder, node: Application) -> Ref:
    return builder.reshape(_largest(builder, node, first(node))[1], node.shape)


@lowers("aten.max.default")
def max_all(builder: Builder, node: Application) -> Ref:
    return builder.reshape(_largest(builder, node, first(node))[0], ())


@lowers("aten.max.dim")
def max_along(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    shape, axis = list(builder.shape(first(node))), node.args[1] % len(builder.shape(first(node)))
    keep = node.argument(2, "keepdim", False)
    shape[axis : axis + 1] = [1] if keep else []
    values, indices = _largest(builder, node, first(node))
    return builder.reshape(values, tuple(shape)), builder.reshape(indices, tuple(shape))


@lowers("aten.logsumexp.default")
def log_sum_exp(builder: Builder, node: Application) -> Ref:
    """log(sum(exp(x - m))) + m, m being the largest where that is finite, else 0."""
    source, axes = node.args[:2]
    shape = builder.shape(source)
    narrow = tuple(1 if axis in {dim % len(shape) for dim in axes} else size for axis, size in enumerate(shape))
    largest = builder.reshape(_largest(builder, node, source)[0], narrow)
    finite = builder.emit("less", [builder.emit("abs", [largest]), builder.constant(float("inf"))])
    top = builder.emit("select", [finite, largest, builder.constant(0.0)])
    powers = builder.emit("exp", [builder.emit("sub", [source, top])])
    summed = builder.reshape(sum_over(builder, powers, axes), narrow)
    return builder.reshape(builder.emit("add", [builder.emit("log", [summed]), top]), node.shape)


# -- Rows by index ----------------------------------------------------------------------------------------------------

HALF = 1 << 16


def take_rows(builder: Builder, table: Ref, index: Ref) -> Ref:
    """Rows of a matrix. Integers are read as two halves, which f32 holds exactly; bools as they are."""
    if builder.dtype(table) == "f32":
        return builder.emit("take_rows", [table, index])
    require(
        builder.dtype(table) == "i32",
        f"indexing a tensor of dtype {builder.dtype(table)} is not supported; cast it to float",
    )
    if builder.is_bool(table):
        return builder.note_bool(_take_integers(builder, table, index))
    high, low = (_take_integers(builder, half, index) for half in halves(builder, table))
    return builder.emit("add", [builder.emit("mul", [high, integer(builder, HALF)]), low])


def halves(builder: Builder, numbers: Ref) -> tuple[Ref, Ref]:
    """Integers as high and low, which f32 holds exactly and which make high * `HALF` + low."""
    scaled = builder.emit("mul", [builder.emit("cast", [numbers], [0]), builder.constant(1 / HALF)])
    high = builder.emit("cast", [scaled], [1])
    return high, builder.emit("sub", [numbers, builder.emit("mul", [high, integer(builder, HALF)])])


def _take_integers(builder: Builder, table: Ref, index: Ref) -> Ref:
    rows = builder.emit("take_rows", [builder.emit("cast", [table], [0]), index])
    return builder.emit("cast", [rows], [1])


@lowers("aten.embedding.default")
def embedding(builder: Builder, node: Application) -> Ref:
    return builder.emit("take_rows", node.args[:2])


@lowers("aten.embedding_dense_backward.default")
def embedding_backward(builder: Builder, node: Application) -> Ref:
    gradient, index, rows, padding, scale_grad_by_freq = node.args
    require(not scale_grad_by_freq, "scale_grad_by_freq")
    if padding >= 0:
        is_padding = builder.emit("equal", [index, integer(builder, padding)])
        index = builder.emit("select", [is_padding, integer(builder, -1), index])
    return builder.emit("scatter_rows", [gradient, index], (rows,))


@lowers("aten.index_select.default")
def index_select(builder: Builder, node: Application) -> Ref:
    source, axis, index = node.args
    return _read(builder, source, [None] * (axis % len(node.shape)) + [index], node.shape)


@lowers("aten.index.Tensor")
def index_by_tensors(builder: Builder, node: Application) -> Ref:
    """x[i, :, j, ...]."""
    return _read(builder, first(node), node.args[1], node.shape)


@lowers("aten.index_put.default", "aten._index_put_impl.default")
def index_put(builder: Builder, node: Application) -> Ref:
    """x[..., i, j, ...] += values, as in the gradient of indexing, or = values."""
    source, indices, values = node.args[:3]
    if all(entry is None or builder.is_bool(entry) for entry in indices):
        return _put_where(builder, node)
    order, index = _index(builder, source, indices)
    shape = tuple(builder.shape(source)[axis] for axis in order)
    indexed = sum(entry is not None for entry in indices)
    inner, index_shape, at = shape[indexed:], builder.shape(index), _find_index_axis(indices)
    expanded = builder.expand(values, (*inner[:at], *index_shape, *inner[at:]))
    middle = range(at, at + len(index_shape))
    index_axes_first = [*middle, *(axis for axis in range(len(builder.shape(expanded))) if axis not in middle)]
    rows = builder.reshape(builder.permute(expanded, index_axes_first), (*index_shape, element_count(inner)))
    inverse_order = [order.index(axis) for axis in range(len(order))]
    if not node.argument(3, "accumulate", False):
        table = matrix(builder, builder.permute(source, order), element_count(shape[:indexed]))
        return builder.permute(builder.reshape(put_rows(builder, table, index, rows), shape), inverse_order)
    summed = builder.emit("scatter_rows", [rows, index], (element_count(shape[:indexed]),))
    return builder.emit("add", [source, builder.permute(builder.reshape(summed, shape), inverse_order)])


def _put_where(builder: Builder, node: Application) -> Ref:
    """x[mask] = number."""
    source, (mask, *others), values = node.args[:3]
    plain = not others and not node.argument(3, "accumulate", False) and builder.shape(values) in ((), (1,))
    require(
        plain, "only a scalar can be assigned through a boolean index, whose size depends on the data; use torch.where"
    )
    mask = builder.reshape(mask, (*builder.shape(mask), *(1,) * (len(node.shape) - len(builder.shape(mask)))))
    return builder.emit("select", [mask, builder.reshape(values, ()), source])


MAX_COMPARED = 1 << 28
"""The limit of table rows times assigned rows: each pair is compared."""


def put_rows(builder: Builder, table: Ref, index: Ref, rows: Ref) -> Ref:
    """Replace rows of a matrix. For a repeated index, the last row wins."""
    index_count, (height, width) = element_count(builder.shape(index)), builder.shape(table)
    require(
        index_count * height <= MAX_COMPARED,
        f"index assignment of {index_count:,} rows into {height:,} rows is too large; use torch.where or index_add",
    )
    row_ids = builder.reshape(builder.emit("iota", (), (0, 1, height)), (height, 1))
    matches = builder.emit("equal", [row_ids, builder.reshape(index, (index_count,))])
    order = builder.emit("cast", [builder.emit("iota", (), (1, 1, index_count))], [0])
    last = builder.emit_all("row_max", [builder.emit("mul", [builder.emit("cast", [matches], [0]), order])])[0]
    chosen = builder.emit("sub", [builder.emit("cast", [last], [1]), integer(builder, 1)])
    is_unchanged = builder.reshape(builder.emit("less", [chosen, integer(builder, 0)]), (height, 1))
    written = take_rows(builder, builder.reshape(rows, (index_count, width)), chosen)
    return builder.emit("select", [is_unchanged, table, written])


@lowers("aten.index_fill.int_Scalar", "aten.index_fill.int_Tensor")
def index_fill(builder: Builder, node: Application) -> Ref:
    """Slices along a dimension set to a number."""
    source, axis, index, value = node.args
    axis %= len(node.shape)
    column = builder.emit("iota", (), (0, 1, node.shape[axis]))
    matches = builder.emit(
        "equal",
        [
            builder.reshape(column, (node.shape[axis], 1)),
            builder.reshape(index, (element_count(builder.shape(index)),)),
        ],
    )
    hit = builder.emit("cast", [builder.emit_all("row_max", [builder.emit("cast", [matches], [0])])[0]], [1])
    hit = builder.reshape(hit, (node.shape[axis], *(1,) * (len(node.shape) - axis - 1)))
    return builder.emit("select", [hit, tensor(builder, value, builder.dtype(source)), source])


@lowers("aten.index_copy.default")
def index_copy(builder: Builder, node: Application) -> Ref:
    """Slices along a dimension replaced."""
    source, axis, index, values = node.args
    rank = len(node.shape)
    order = [axis % rank, *(other for other in range(rank) if other != axis % rank)]
    table, rows = (
        matrix(builder, builder.permute(operand, order), builder.shape(operand)[axis]) for operand in (source, values)
    )
    moved = builder.reshape(put_rows(builder, table, index, rows), tuple(node.shape[other] for other in order))
    return builder.permute(moved, [order.index(other) for other in range(rank)])


def _read(builder: Builder, source: Ref, indices: Sequence[Ref | None], shape: Shape) -> Ref:
    order, index = _index(builder, source, indices)
    sizes = tuple(builder.shape(source)[axis] for axis in order)
    indexed = sum(entry is not None for entry in indices)
    inner, index_shape, at = sizes[indexed:], builder.shape(index), _find_index_axis(indices)
    table = matrix(builder, builder.permute(source, order), element_count(sizes[:indexed]))
    rows = builder.reshape(take_rows(builder, table, index), (*index_shape, *inner))
    after = [len(index_shape) + axis for axis in range(len(inner))]
    return builder.reshape(builder.permute(rows, [*after[:at], *range(len(index_shape)), *after[at:]]), shape)


def _find_index_axis(indices: Sequence[Ref | None]) -> int:
    """Return the position of the index dimensions in the result: unchanged if they are adjacent, else first."""
    axes = [axis for axis, index in enumerate(indices) if index is not None]
    return axes[0] if axes == list(range(axes[0], axes[-1] + 1)) else 0


def _index(builder: Builder, source: Ref, indices: Sequence[Ref | None]) -> tuple[list[int], Ref]:
    """(permutation that puts the indexed dimensions first, the flat row number that each index reads)."""
    shape = builder.shape(source)
    axes = [axis for axis, index in enumerate(indices) if index is not None]
    combined = integer(builder, 0)
    for axis in axes:
        axis_index = indices[axis]
        assert axis_index is not None
        is_number = builder.dtype(axis_index) == "i32" and not builder.is_bool(axis_index)
        require(is_number, "boolean indexing gives a data-dependent shape; use torch.where, or multiply by the mask")
        below = builder.emit("less", [axis_index, integer(builder, 0)])
        size = integer(builder, shape[axis])
        wrapped = builder.emit("select", [below, builder.emit("add", [axis_index, size]), axis_index])
        combined = builder.emit("add", [builder.emit("mul", [combined, size]), wrapped]) if axis > axes[0] else wrapped
    return [*axes, *(axis for axis in range(len(shape)) if axis not in axes)], combined


@lowers("aten.gather.default")
def gather(builder: Builder, node: Application) -> Ref:
    """Read x at an index tensor of the same rank."""
    source, axis, index = node.args[:3]
    table = matrix(builder, source, element_count(builder.shape(source)))
    return builder.reshape(take_rows(builder, table, flat_indices(builder, source, axis, index)), node.shape)


@lowers("aten.scatter_add.default")
def scatter_add(builder: Builder, node: Application) -> Ref:
    source, axis, index, values = node.args
    shape = builder.shape(index)
    require(builder.shape(values) == shape, "scatter_add needs src and index of the same shape")
    rows = builder.reshape(values, (*shape, 1))
    count = element_count(node.shape)
    summed = builder.emit("scatter_rows", [rows, flat_indices(builder, source, axis, index)], (count,))
    return builder.emit("add", [source, builder.reshape(summed, node.shape)])


@lowers("aten.index_add.default")
def index_add(builder: Builder, node: Application) -> Ref:
    """Add slices at indices along a dimension, as in the gradient of `index_select`."""
    source, axis, index, values = node.args[:4]
    require(node.argument(4, "alpha", 1) == 1, "alpha must be 1")
    rank = len(node.shape)
    axis %= rank
    order = [axis, *(other for other in range(rank) if other != axis)]
    rows = matrix(builder, builder.permute(values, order), builder.shape(values)[axis])
    summed = builder.emit("scatter_rows", [rows, builder.reshape(index, builder.shape(rows)[:1])], (node.shape[axis],))
    moved = builder.reshape(summed, tuple(node.shape[other] for other in order))
    return builder.emit("add", [source, builder.permute(moved, [order.index(other) for other in range(rank)])])


def flat_indices(builder: Builder, source: Ref, axis: int, index: Ref) -> Ref:
    """Return the flat C-order position in the source of each element of an index; -1 if out of range."""
    shape, sizes = builder.shape(source), builder.shape(index)
    axis %= len(shape)
    strides = contiguous_strides(shape)
    result = builder.emit("mul", [index, integer(builder, strides[axis])])
    for other, size in enumerate(sizes):
        if other != axis and size > 1:
            counted = builder.emit("iota", (), (0, strides[other], size))
            result = builder.emit("add", [result, builder.reshape(counted, (size, *(1,) * (len(sizes) - other - 1)))])
    inside = builder.emit("less", [integer(builder, -1), index])
    inside = builder.emit("mul", [inside, builder.emit("less", [index, integer(builder, shape[axis])])])
    return builder.emit("select", [inside, result, integer(builder, -1)])


@lowers("aten.scatter.src", "aten.scatter.value")
def scatter(builder: Builder, node: Application) -> Ref:
    """Replace elements along a dimension, as in the gradient of max. For a repeated index, the last one wins."""
    result, axis, indices, values = first(node), *node.args[1:]
    shape, index_shape = node.shape, builder.shape(indices)
    axis %= len(shape)
    count = index_shape[axis]
    fits = all(size == other for at, (size, other) in enumerate(zip(index_shape, shape, strict=True)) if at != axis)
    if isinstance(values, Ref):
        fits = fits and builder.shape(values) == index_shape
    if count > MAX_SELECTED or not fits:
        return _scatter_many(builder, node)
    column = along(builder, shape, axis)
    for k in range(count):
        index, value = (_slice(builder, ref, axis, k) if isinstance(ref, Ref) else ref for ref in (indices, values))
        value = tensor(builder, value, builder.dtype(result))
        result = builder.emit("select", [builder.emit("equal", [index, column]), value, result])
    return result


def _scatter_many(builder: Builder, node: Application) -> Ref:
    source, axis, indices, values = node.args
    if isinstance(values, Ref):
        view = builder.view(values)
        for other, size in enumerate(builder.shape(indices)):
            view = view.slice(other, 0, size)
        values = builder.seen(values, view)
    else:
        values = builder.expand(tensor(builder, values, builder.dtype(source)), builder.shape(indices))
    table = matrix(builder, source, element_count(node.shape))
    count = element_count(builder.shape(indices))
    index = builder.reshape(flat_indices(builder, source, axis, indices), (count,))
    return builder.reshape(put_rows(builder, table, index, builder.reshape(values, (count, 1))), node.shape)


def _slice(builder: Builder, source: Ref, axis: int, number: int) -> Ref:
    return builder.seen(source, builder.view(source).slice(axis, number, 1))


def along(builder: Builder, shape: Shape, axis: int) -> Ref:
    """0, 1, 2, ... along one dimension."""
    return builder.reshape(
        builder.emit("iota", (), (0, 1, shape[axis])), (shape[axis], *(1,) * (len(shape) - axis - 1))
    )
