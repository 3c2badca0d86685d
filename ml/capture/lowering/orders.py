"""Lowering of sort, top-k, k-th value and median."""

from __future__ import annotations

from typing import Any

from solvent.ml.capture.graph.builder import Builder, Ref, join
from solvent.ml.capture.lowering.base import Application, first, lowers, require
from solvent.ml.capture.lowering.indexing import MAX_SELECTED, along, places_of, take_rows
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
    last = [other for other in range(len(shape)) if other != axis] + [axis]
    rows = builder.materialise(builder.permute(source, last))
    lying, standing = (builder.reshape(rows, (*builder.shape(rows)[:-1], *pair)) for pair in ((1, size), (size, 1)))
    column = along(builder, (size,), 0)
    earlier = builder.emit("less", [column, builder.reshape(column, (size, 1))])
    order = [standing, lying] if descending else [lying, standing]
    before = builder.emit("select", [builder.emit("equal", [lying, standing]), earlier, builder.emit("less", order)])
    rank = builder.emit("cast", [sum_over(builder, builder.emit("cast", [before], [0]), -1)], [1])
    rank = builder.reshape(rank, (*builder.shape(rows)[:-1], 1, size))
    is_here = builder.emit("equal", [rank, builder.reshape(column, (size, 1))])
    places = builder.emit_all("row_max", [builder.emit("cast", [is_here], [0])])[1]
    table = matrix(builder, rows, element_count(shape))
    values = builder.reshape(take_rows(builder, table, places_of(builder, rows, -1, places)), builder.shape(rows))
    back = [last.index(other) for other in range(len(shape))]
    return builder.permute(values, back), builder.permute(places, back)


@lowers("aten.median.dim", "aten.median.default", "aten.kthvalue.default")
def place_in_between(builder: Builder, node: Application) -> Any:
    """Return the k-th smallest element and its index. Of two middle elements, the median is the smaller."""
    source, is_whole = first(node), node.name == "aten.median.default"
    if is_whole:
        source = builder.reshape(source, (element_count(builder.shape(source)),))
    shape, at = builder.shape(source), 2 if node.name == "aten.kthvalue.default" else 1
    axis = (-1 if is_whole else node.argument(at, "dim", -1)) % len(shape)
    place = node.args[1] - 1 if at == 2 else (shape[axis] - 1) // 2
    ordered = sort(builder, Application("aten.sort.default", (source, axis), {}, shape, None))
    picked = [builder.seen(output, builder.view(output).slice(axis, place, 1)) for output in ordered]
    if is_whole:
        return builder.reshape(picked[0], ())
    return tuple(builder.reshape(output, size) for output, size in zip(picked, node.shapes, strict=True))


@lowers("aten.topk.default")
def largest_few(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    """Top-k by repeated maximum. Equal elements keep their order."""
    source, count = node.args[:2]
    shape = builder.shape(source)
    axis = node.argument(2, "dim", -1) % len(shape)
    descending = node.argument(3, "largest", True)
    require(count <= MAX_SELECTED, f"topk with k={count} exceeds the limit of {MAX_SELECTED}")
    last = [other for other in range(len(shape)) if other != axis] + [axis]
    rows = builder.permute(source if descending else builder.emit("neg", [source]), last)
    column, lowest, free = along(builder, (shape[axis],), 0), builder.constant(float("-inf")), None
    picks = []
    for _ in range(count):
        value, place = builder.emit_all("row_max", [rows])
        if free is not None:  # what was taken is -inf in ``rows``, as others may be by themselves
            untaken = builder.emit_all("row_max", [free])[1]
            place = builder.emit("select", [builder.emit("equal", [value, lowest]), untaken, place])
        taken = builder.emit("equal", [builder.reshape(place, (*builder.shape(place), 1)), column])
        rows = builder.emit("select", [taken, lowest, rows])
        free = builder.emit("select", [taken, builder.constant(0.0), builder.constant(1.0) if free is None else free])
        picks.append((value if descending else builder.emit("neg", [value]), place))
    back = [last.index(other) for other in range(len(shape))]
    joined = []
    for outputs in zip(*picks, strict=True):
        columns = [builder.reshape(output, (*builder.shape(output), 1)) for output in outputs]
        joined.append(builder.permute(join(builder, columns, len(shape) - 1), back))
    return joined[0], joined[1]
