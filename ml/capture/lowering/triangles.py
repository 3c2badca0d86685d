"""Lowering of diagonals and triangular parts of matrices."""

from __future__ import annotations

import torch

from solvent.ml.capture.graph.builder import Builder, Ref, Shape, join
from solvent.ml.capture.lowering.base import Application, first, lowers, tensor
from solvent.ml.capture.lowering.views import pad
from solvent.ml.exact.views import View


@lowers("aten.eye.default", "aten.eye.m")
def eye(builder: Builder, node: Application) -> Ref:
    row, column = (builder.emit("iota", (), (0, 1, size)) for size in node.shape)
    same = builder.emit("equal", [builder.reshape(row, (node.shape[0], 1)), column])
    return builder.emit("cast", [same], [0]) if node.dtype == torch.float32 else same


@lowers("aten.diagonal.default")
def diagonal(builder: Builder, node: Application) -> Ref:
    """Elements (i, i + offset) of two dimensions, which come last."""
    source = first(node)
    view, (shift, first_axis, other) = builder.view(source), _diagonal(node, builder.shape(source), 1)
    start = shift * view.strides[other] if shift >= 0 else -shift * view.strides[first_axis]
    kept = [axis for axis in range(len(view.shape)) if axis not in (first_axis, other)]
    strides = (*(view.strides[axis] for axis in kept), view.strides[first_axis] + view.strides[other])
    return builder.seen(source, View(view.offset + start, node.shape, strides))


@lowers("aten.diagonal_scatter.default")
def diagonal_scatter(builder: Builder, node: Application) -> Ref:
    source, values = node.args[:2]
    shift, first_axis, other = _diagonal(node, node.shape, 2)
    rank, (rows, columns) = len(node.shape), (node.shape[first_axis], node.shape[other])
    order = [axis for axis in range(rank) if axis not in (first_axis, other)] + [first_axis, other]
    row, column = builder.emit("iota", (), (shift, 1, rows)), builder.emit("iota", (), (0, 1, columns))
    is_on_diagonal = builder.emit("equal", [builder.reshape(row, (rows, 1)), column])
    before = max(0, -shift)  # the row of the first element
    amounts = [(0, 0, 0)] * (rank - 2) + [(before, rows - before - builder.shape(values)[-1], 0)]
    spread_out = builder.reshape(pad(builder, values, amounts), (*builder.shape(values)[:-1], rows, 1))
    chosen = builder.emit("select", [is_on_diagonal, spread_out, builder.permute(source, order)])
    return builder.permute(chosen, [order.index(axis) for axis in range(rank)])


def _diagonal(node: Application, shape: Shape, at: int) -> tuple[int, int, int]:
    """(offset, first and second dimension), which begin at argument ``at``."""
    first_axis, other = node.argument(at + 1, "dim1", 0), node.argument(at + 2, "dim2", 1)
    return node.argument(at, "offset", 0), first_axis % len(shape), other % len(shape)


@lowers("aten.tril_indices.default", "aten.triu_indices.default")
def triangle_indices(builder: Builder, node: Application) -> Ref:
    """Return the row and column indices below or above a diagonal, row by row."""
    (height, width), shift = node.args[:2], node.argument(2, "offset", 0)
    is_lower, rows, columns = node.name.startswith("aten.tril"), list[Ref](), list[Ref]()
    for row in range(height):
        first_column = 0 if is_lower else max(0, row + shift)
        count = (min(width, row + shift + 1) if is_lower else width) - first_column
        if count > 0:
            rows.append(builder.emit("iota", (), (row, 0, count)))
            columns.append(builder.emit("iota", (), (first_column, 1, count)))
    return builder.reshape(join(builder, [join(builder, rows, 0), join(builder, columns, 0)], 0), node.shape)


@lowers("aten.tril.default", "aten.triu.default")
def triangle(builder: Builder, node: Application) -> Ref:
    """x where column <= row + k (tril) or column >= row + k (triu), else 0."""
    rows, columns = node.shape[-2:]
    shift = node.argument(1, "diagonal", 0)
    row = builder.reshape(builder.emit("iota", (), (shift, 1, rows)), (rows, 1))
    column = builder.emit("iota", (), (0, 1, columns))
    pair = [row, column] if node.name == "aten.tril.default" else [column, row]
    outside = builder.emit("less", pair)
    zero = tensor(builder, 0, builder.dtype(first(node)))
    return builder.emit("select", [outside, zero, first(node)])
