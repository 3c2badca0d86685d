"""Lowering of sort, top-k, k-th value and median."""

from __future__ import annotations

from typing import Any

from solvent.ml.capture.graph.builder import Builder, Ref, join
from solvent.ml.capture.lowering.base import Application, first, lowers, require
from solvent.ml.capture.lowering.indexing import MAX_SELECTED, along, flat_indices, take_rows
from solvent.ml.capture.lowering.sums import matrix, sum_over
from solvent.runtime.commitments import element_count

MAX_PAIRS = 1 << 28
"""Pairs of elements of the same row that a sort compares."""


@lowers("aten.sort.default", "aten.sort.stable")
def sort(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    """Lower a sort. An element's rank is the number of smaller elements plus the earlier equal ones."""
    source, shape = first(node), builder.shape(first(node))
    at = 2 if node.name == "aten.sort.stable" else 1  # after the flag ``stable``, which holds in any case
    axis = (node.args[at] if len(node.args) > at else node.kwargs.get("dim", -1)) % len(shape)
    descending = node.args[at + 1] if len(node.args) > at + 1 else node.kwargs.get("descending", False)
    size = shape[axis]
    pairs = element_count(shape) * size
    require(pairs <= MAX_PAIRS, f"this sort compares {pairs:,} pairs, and the limit is {MAX_PAIRS:,}; use topk")
    axis_last = [other for other in range(len(shape)) if other != axis] + [axis]
    rows = builder.materialise(builder.permute(source, axis_last))
    as_row, as_column = (builder.reshape(rows, (*builder.shape(rows)[:-1], *pair)) for pair in ((1, size), (size, 1)))
    column = along(builder, (size,), 0)
    earlier = builder.emit("less", [column, builder.reshape(column, (size, 1))])
    order = [as_column, as_row] if descending else [as_row, as_column]
    before = builder.emit("select", [builder.emit("equal", [as_row, as_column]), earlier, builder.emit("less", order)])
    rank = builder.emit("cast", [sum_over(builder, builder.emit("cast", [before], [0]), -1)], [1])
    rank = builder.reshape(rank, (*builder.shape(rows)[:-1], 1, size))
    matches = builder.emit("equal", [rank, builder.reshape(column, (size, 1))])
    indices = builder.emit_all("row_max", [builder.emit("cast", [matches], [0])])[1]
    table = matrix(builder, rows, element_count(shape))
    values = builder.reshape(take_rows(builder, table, flat_indices(builder, rows, -1, indices)), builder.shape(rows))
    inverse_order = [axis_last.index(other) for other in range(len(shape))]
    return builder.permute(values, inverse_order), builder.permute(indices, inverse_order)


@lowers("aten.median.dim", "aten.median.default", "aten.kthvalue.default")
def kth_value(builder: Builder, node: Application) -> Any:
    """Return the k-th smallest element and its index. Of two middle elements, the median is the smaller."""
    source, is_global = first(node), node.name == "aten.median.default"
    if is_global:
        source = builder.reshape(source, (element_count(builder.shape(source)),))
    shape, at = builder.shape(source), 2 if node.name == "aten.kthvalue.default" else 1
    axis = (-1 if is_global else node.argument(at, "dim", -1)) % len(shape)
    index = node.args[1] - 1 if at == 2 else (shape[axis] - 1) // 2
    ordered = sort(builder, Application("aten.sort.default", (source, axis), {}, shape, None))
    picked = [builder.seen(output, builder.view(output).slice(axis, index, 1)) for output in ordered]
    if is_global:
        return builder.reshape(picked[0], ())
    return tuple(builder.reshape(output, size) for output, size in zip(picked, node.shapes, strict=True))


@lowers("aten.topk.default")
def top_k(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    """Top-k by repeated maximum. Equal elements keep their order."""
    source, count = node.args[:2]
    shape = builder.shape(source)
    axis = node.argument(2, "dim", -1) % len(shape)
    descending = node.argument(3, "largest", True)
    require(count <= MAX_SELECTED, f"topk with k={count} exceeds the limit of {MAX_SELECTED}")
    axis_last = [other for other in range(len(shape)) if other != axis] + [axis]
    rows = builder.permute(source if descending else builder.emit("neg", [source]), axis_last)
    column, lowest, free = along(builder, (shape[axis],), 0), builder.constant(float("-inf")), None
    picks = []
    for _ in range(count):
        value, index = builder.emit_all("row_max", [rows])
        if free is not None:  # what was taken is -inf in ``rows``, as others may be by themselves
            untaken = builder.emit_all("row_max", [free])[1]
            index = builder.emit("select", [builder.emit("equal", [value, lowest]), untaken, index])
        taken = builder.emit("equal", [builder.reshape(index, (*builder.shape(index), 1)), column])
        rows = builder.emit("select", [taken, lowest, rows])
        free = builder.emit("select", [taken, builder.constant(0.0), builder.constant(1.0) if free is None else free])
        picks.append((value if descending else builder.emit("neg", [value]), index))
    inverse_order = [axis_last.index(other) for other in range(len(shape))]
    joined = []
    for outputs in zip(*picks, strict=True):
        columns = [builder.reshape(output, (*builder.shape(output), 1)) for output in outputs]
        joined.append(builder.permute(join(builder, columns, len(shape) - 1), inverse_order))
    return joined[0], joined[1]
