"""Lowering of `EmbeddingBag`: the sum, mean or maximum of a bag of table rows per sample."""

from __future__ import annotations

from typing import Any

from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.lowering.base import Application, integer, lowers, require
from solvent.ml.capture.lowering.elementwise import choose
from solvent.ml.capture.lowering.indexing import MAX_COMPARED, take_rows
from solvent.ml.capture.lowering.sums import sum_over

SUM, MEAN, MAX = 0, 1, 2
"""PyTorch's codes for the modes."""
NO_INDEX = -1
"""An index that reads nothing and adds nothing."""


def _bags(builder: Builder, index: Ref, offsets: Ref) -> Ref:
    """Find each index's bag: the last one whose offset is not greater than its position."""
    position, bag_count = builder.emit("iota", (), (0, 1, *builder.shape(index))), builder.shape(offsets)[0]
    later = builder.emit("less", [_column(builder, position), builder.reshape(offsets, (1, bag_count))])
    count = builder.emit("cast", [sum_over(builder, builder.emit("cast", [later], [0]), -1)], [1])
    return builder.emit("sub", [integer(builder, bag_count - 1), count])


def _column(builder: Builder, ref: Ref) -> Ref:
    return builder.reshape(ref, (*builder.shape(ref), 1))


def _without_padding(builder: Builder, index: Ref, padding: int) -> Ref:
    if padding < 0:
        return index
    is_padding = builder.emit("equal", [index, integer(builder, padding)])
    return builder.emit("select", [is_padding, integer(builder, NO_INDEX), index])


def _zero_padding_rows(builder: Builder, index: Ref, rows: Ref) -> Ref:
    """Rows, with zeros for padding, which reads NaN."""
    return choose(builder, _column(builder, builder.emit("less", [index, integer(builder, 0)])), 0.0, rows)


@lowers("aten._embedding_bag.default", "aten._embedding_bag_forward_only.default")
def embedding_bag(builder: Builder, node: Application) -> tuple[Ref, Ref, Ref, Ref]:
    """(results, bag of each index, indices in each bag, rows of the largest elements)."""
    table, index, offsets = node.args[:3]
    mode, weights = node.argument(4, "mode", SUM), node.argument(6, "per_sample_weights")
    include_last_offset = node.argument(7, "include_last_offset", False)
    count = builder.shape(offsets)[0] - bool(include_last_offset)
    index = _without_padding(builder, index, node.argument(8, "padding_idx", -1))
    bags = _bags(builder, index, offsets)
    is_valid = builder.emit("less", [integer(builder, NO_INDEX), index])
    ones = _column(builder, builder.emit("cast", [is_valid], [0]))
    sizes = builder.emit("scatter_rows", [ones, bags], (count,))
    if mode == MAX:
        values, max_rows = _max_per_bag(builder, table, index, bags, count)
        return values, bags, builder.reshape(sizes, (count,)), max_rows
    rows = _zero_padding_rows(builder, index, take_rows(builder, table, index))
    if weights is not None:
        rows = builder.emit("mul", [rows, _column(builder, weights)])
    summed = builder.emit("scatter_rows", [rows, bags], (count,))
    if mode == MEAN:
        summed = builder.emit("div", [summed, builder.emit("maximum", [sizes, builder.constant(1.0)])])
    return summed, bags, builder.reshape(sizes, (count,)), bags


def _max_per_bag(builder: Builder, table: Ref, index: Ref, bags: Ref, count: int) -> tuple[Ref, Ref]:
    """(largest element of each column in every bag, its row in the table); 0 and `NO_INDEX` for an empty bag."""
    length, width = builder.shape(index)[0], builder.shape(table)[1]
    compared = count * length * width
    require(
        compared <= MAX_COMPARED, f"mode='max' over {length:,} rows in {count:,} bags is too large; use mode='mean'"
    )
    bag_ids = builder.reshape(builder.emit("iota", (), (0, 1, count)), (count, 1, 1))
    is_in_bag = builder.emit("equal", [builder.reshape(bags, (1, 1, length)), bag_ids])
    is_valid = builder.emit("less", [integer(builder, NO_INDEX), index])
    is_in_bag = builder.emit("mul", [is_in_bag, builder.reshape(is_valid, (1, 1, length))])
    transposed = builder.reshape(builder.permute(take_rows(builder, table, index), (1, 0)), (1, width, length))
    values, positions = builder.emit_all("row_max", [choose(builder, is_in_bag, transposed, float("-inf"))])
    is_empty = builder.emit("equal", [values, builder.constant(float("-inf"))])
    rows = take_rows(builder, _column(builder, index), positions)
    rows = builder.reshape(rows, (count, width))
    return choose(builder, is_empty, 0.0, values), builder.emit("select", [is_empty, integer(builder, NO_INDEX), rows])


@lowers("aten._embedding_bag_backward.default")
def embedding_bag_backward(builder: Builder, node: Application) -> Ref:
    """Return the gradient of the embedding table."""
    gradient, index, _, bags, sizes, max_rows, rows, scale_grad_by_freq, mode, _, weights = node.args[:11]
    require(not scale_grad_by_freq, "scale_grad_by_freq")
    width = builder.shape(gradient)[1]
    if mode == MAX:
        column = builder.emit("iota", (), (0, 1, width))
        position = builder.emit("add", [builder.emit("mul", [max_rows, integer(builder, width)]), column])
        position = builder.emit("select", [builder.emit("less", [max_rows, integer(builder, 0)]), max_rows, position])
        summed = builder.emit("scatter_rows", [_column(builder, gradient), position], (rows * width,))
        return builder.reshape(summed, (rows, width))
    if mode == MEAN:
        sizes = builder.emit("maximum", [sizes, builder.constant(1.0)])
        gradient = builder.emit("div", [gradient, _column(builder, sizes)])
    row_gradients = take_rows(builder, gradient, bags)
    if weights is not None:
        row_gradients = builder.emit("mul", [row_gradients, _column(builder, weights)])
    index = _without_padding(builder, index, node.argument(11, "padding_idx", -1))
    return builder.emit("scatter_rows", [row_gradients, index], (rows,))


@lowers("aten._embedding_bag_per_sample_weights_backward.default")
def weights_backward(builder: Builder, node: Application) -> Any:
    gradient, table, index, _, bags = node.args[:5]
    index = _without_padding(builder, index, node.argument(6, "padding_idx", -1))
    rows = _zero_padding_rows(builder, index, take_rows(builder, table, index))
    return sum_over(builder, builder.emit("mul", [rows, take_rows(builder, gradient, bags)]), -1)
