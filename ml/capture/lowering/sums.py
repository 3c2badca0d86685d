"""Lowering of matmuls, sums, means, variances and norms."""

from __future__ import annotations

import math
from dataclasses import replace

import torch

from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.lowering.base import Application, first, lowers, require
from solvent.ml.capture.lowering.elementwise import negation, truth
from solvent.ml.capture.lowering.views import pad
from solvent.runtime.commitments import element_count
from solvent.runtime.vm.opcodes import Opcode


@lowers("aten.mm.default")
def mm(builder: Builder, node: Application) -> Ref:
    return builder.matmul(node.args[0], node.args[1])


@lowers("aten.mv.default", "aten.dot.default", "aten.vdot.default")
def vector_product(builder: Builder, node: Application) -> Ref:
    """A matrix, or a vector as its only row, times a vector as a column."""
    left, right = node.args
    rows = left if len(builder.shape(left)) == 2 else builder.unsqueeze(left)
    return builder.reshape(builder.matmul(rows, builder.reshape(right, (*builder.shape(right), 1))), node.shape)


@lowers("aten.bmm.default", "aten.matmul.default")
def bmm(builder: Builder, node: Application) -> Ref:
    return builder.batch_matmul(node.args[0], node.args[1])


@lowers("aten.addmm.default")
def addmm(builder: Builder, node: Application) -> Ref:
    require(node.kwargs.get("beta", 1) == 1 and node.kwargs.get("alpha", 1) == 1, "beta and alpha must be 1")
    return builder.emit("add", [builder.matmul(node.args[1], node.args[2]), node.args[0]])


@lowers("aten.baddbmm.default")
def baddbmm(builder: Builder, node: Application) -> Ref:
    beta, alpha = node.kwargs.get("beta", 1), node.kwargs.get("alpha", 1)
    result = builder.batch_matmul(node.args[1], node.args[2])
    if alpha != 1:
        result = builder.emit("mul", [builder.constant(float(alpha)), result])
    if beta == 0:
        return result
    added = first(node) if beta == 1 else builder.emit("mul", [builder.constant(float(beta)), first(node)])
    return builder.emit("add", [added, result])


def product_along(builder: Builder, source: Ref, axis: int, matrix: Ref) -> Ref:
    """Multiply one dimension of a tensor by a matrix."""
    shape = builder.shape(source)
    axis_last = [other for other in range(len(shape)) if other != axis] + [axis]
    moved = builder.permute(source, axis_last)
    rows = builder.reshape(moved, (math.prod(shape) // shape[axis], shape[axis]))
    result = builder.reshape(builder.matmul(rows, matrix), (*builder.shape(moved)[:-1], builder.shape(matrix)[1]))
    return builder.permute(result, [axis_last.index(other) for other in range(len(shape))])


def total(builder: Builder, source: Ref) -> Ref:
    """Sum of all elements as a scalar: block sums of block sums."""
    while element_count(builder.shape(source)) > 1:
        source = builder.emit("block_sum", [source])
    return builder.reshape(source, ())


@lowers("aten.sum.default")
def sum_all(builder: Builder, node: Application) -> Ref:
    return _cast_to_result(builder, node, total(builder, _floats(builder, first(node))))


def _cast_to_result(builder: Builder, node: Application, ref: Ref) -> Ref:
    """Cast counts to integers, as PyTorch sums them. They are exact below 2^24."""
    return builder.emit("cast", [ref], [1]) if node.dtype in (torch.int64, torch.int32) else ref


def _floats(builder: Builder, source: Ref) -> Ref:
    return source if builder.dtype(source) == "f32" else builder.emit("cast", [source], [0])


@lowers("aten.sum.dim_IntList")
def sum_dimensions(builder: Builder, node: Application) -> Ref:
    source = _floats(builder, first(node))
    axes = node.args[1] if len(node.args) > 1 else None
    return _cast_to_result(builder, node, builder.reshape(sum_over(builder, source, axes), node.shape))


def sum_over(builder: Builder, source: Ref, axes: list[int] | int | None) -> Ref:
    """Sums over some dimensions, the others in order: leading ones as columns, trailing ones as rows."""
    shape = builder.shape(source)
    rank = len(shape)
    listed_axes = [axes] if isinstance(axes, int) else axes
    summed = sorted(axis % rank for axis in listed_axes or range(rank)) if rank else []
    kept = [axis for axis in range(rank) if axis not in summed]
    if not kept:
        return total(builder, source)
    if summed == list(range(len(summed))):
        result = builder.emit("col_sum", [matrix(builder, source, element_count(shape[: len(summed)]))])
    elif kept == list(range(kept[0], kept[-1] + 1)) and kept[0] > 0:
        # Leading and trailing ones, as of a channel: rows first, then columns; nothing is moved.
        trailing = sum_over(builder, source, list(range(kept[-1] + 1, rank))) if kept[-1] + 1 < rank else source
        return sum_over(builder, trailing, list(range(kept[0])))
    else:
        moved = source if kept == list(range(len(kept))) else builder.permute(source, [*kept, *summed])
        result = builder.emit("row_sum", [matrix(builder, moved, element_count(tuple(shape[axis] for axis in kept)))])
    return builder.reshape(result, tuple(shape[axis] for axis in kept))


def matrix(builder: Builder, source: Ref, rows: int) -> Ref:
    """Reshape a tensor to a matrix with ``rows`` rows."""
    return builder.reshape(source, (rows, element_count(builder.shape(source)) // rows))


@lowers("aten.mean.default", "aten.mean.dim")
def mean(builder: Builder, node: Application) -> Ref:
    count = element_count(builder.shape(first(node))) // element_count(node.shape)
    summed = sum_all(builder, node) if len(node.args) == 1 else sum_dimensions(builder, node)
    return builder.emit("div", [summed, builder.constant(float(count))])


@lowers("aten.var.correction")
def variance(builder: Builder, node: Application) -> Ref:
    source, axes = first(node), node.argument(1, "dim")
    correction = node.kwargs.get("correction")
    shape = builder.shape(source)
    chosen = {axis % len(shape) for axis in axes} if axes else set(range(len(shape)))
    narrow = tuple(1 if axis in chosen else size for axis, size in enumerate(shape))
    count = element_count(shape) // element_count(narrow)
    summed = builder.reshape(sum_over(builder, source, axes), narrow)
    average = builder.emit("div", [summed, builder.constant(float(count))])
    centred = builder.emit("sub", [source, average])
    squares = sum_over(builder, builder.emit("mul", [centred, centred]), axes)
    degrees_of_freedom = float(max(0, count - (1 if correction is None else correction)))
    return builder.reshape(builder.emit("div", [squares, builder.constant(degrees_of_freedom)]), node.shape)


@lowers("aten.var_mean.correction")
def variance_and_mean(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    axes = [node.args[1]] if len(node.args) > 1 and node.args[1] is not None else []
    reduction = replace(node, args=(first(node), *axes), shape=node.shapes[0])
    return variance(builder, reduction), mean(builder, reduction)


@lowers("aten.linalg_vector_norm.default", "aten.norm.ScalarOpt_dim")
def vector_norm(builder: Builder, node: Application) -> Ref:
    """(sum |x|^p)^(1/p)."""
    source, order, axes = first(node), node.argument(1, "ord", 2), node.argument(2, "dim")
    order = 2 if order is None else order
    require(
        math.isfinite(order) and order > 0,
        f"a norm of order {order} is not supported; for the infinity norm use x.abs().amax()",
    )
    magnitude = builder.emit("abs", [source])
    if order == 1:
        return builder.reshape(sum_over(builder, magnitude, axes), node.shape)
    if order == 2:
        summed = sum_over(builder, builder.emit("mul", [source, source]), axes)
        return builder.reshape(builder.emit("sqrt", [summed]), node.shape)
    summed = sum_over(builder, _power(builder, magnitude, float(order)), axes)
    return builder.reshape(_power(builder, summed, 1 / order), node.shape)


def _power(builder: Builder, source: Ref, power: float) -> Ref:
    """x^p of numbers that are not below 0."""
    return builder.emit("exp", [builder.emit("mul", [builder.emit("log", [source]), builder.constant(power)])])


@lowers("aten.prod.default", "aten.prod.dim_int")
def multiply_all(builder: Builder, node: Application) -> Ref:
    """Multiply the two halves until one element is left, padding with 1."""
    source = first(node)
    is_global = len(node.args) == 1
    rows = builder.reshape(source, (element_count(builder.shape(source)),)) if is_global else source
    axis = 0 if is_global else node.args[1] % len(builder.shape(source))
    while (size := builder.shape(rows)[axis]) > 1:
        half = -(-size // 2)
        left, right = (
            builder.view(rows).slice(axis, start, count) for start, count in ((0, half), (half, size - half))
        )
        amounts = [(0, 0, 0)] * len(builder.shape(rows))
        amounts[axis] = (0, 2 * half - size, 0)
        rows = builder.emit("mul", [builder.seen(rows, left), pad(builder, builder.seen(rows, right), amounts, 1)])
    return builder.reshape(rows, node.shape)


@lowers("aten.addmv.default")
def addmv(builder: Builder, node: Application) -> Ref:
    start, matrix, vector = node.args
    require(node.kwargs.get("beta", 1) == 1 and node.kwargs.get("alpha", 1) == 1, "beta and alpha must be 1")
    column = builder.reshape(vector, (*builder.shape(vector), 1))
    return builder.emit("add", [start, builder.reshape(builder.matmul(matrix, column), node.shape)])


# -- Distances --------------------------------------------------------------------------------------------------------


def _differences(builder: Builder, node: Application, at: int) -> Ref:
    """x[..., i, :] - y[..., j, :] of the two arguments from ``at`` on."""
    left, right = node.args[at : at + 2]
    *batch, count, width = builder.shape(left)
    left = builder.reshape(left, (*batch, count, 1, width))
    *batch, count, width = builder.shape(right)
    return builder.emit("sub", [left, builder.reshape(right, (*batch, 1, count, width))])


@lowers("aten._cdist_forward.default")
def distances(builder: Builder, node: Application) -> Ref:
    order = node.args[2]
    require(order in (1, 2), f"distances of order {order} are not supported; use p=1 or p=2")
    differences = _differences(builder, node, 0)
    if order == 1:
        return sum_over(builder, builder.emit("abs", [differences]), -1)
    return builder.emit("sqrt", [sum_over(builder, builder.emit("mul", [differences, differences]), -1)])


@lowers("aten._cdist_backward.default")
def distances_backward(builder: Builder, node: Application) -> Ref:
    """Lower the gradient of `cdist` by x: each difference over its distance (0 at distance 0), or its sign for p=1."""
    gradient, _, _, order, norms = node.args
    differences, zero, shape = _differences(builder, node, 1), builder.constant(0.0), (*builder.shape(gradient), 1)
    if order == 1:
        sides = [builder.emit("less", pair) for pair in ([zero, differences], [differences, zero])]
        derivative = builder.emit("sub", [builder.emit("cast", [side], [0]) for side in sides])
    else:
        norms = builder.reshape(norms, shape)
        derivative = builder.emit(
            "select", [builder.emit("equal", [norms, zero]), zero, builder.emit("div", [differences, norms])]
        )
    return sum_over(builder, builder.emit("mul", [derivative, builder.reshape(gradient, shape)]), -2)


@lowers("aten.searchsorted.Tensor", "aten.bucketize.Tensor")
def search_sorted(builder: Builder, node: Application) -> Ref:
    """Return how many of the sorted bounds are below a number, or not above it (``right``)."""
    bounds, numbers = node.args[:2] if node.name.startswith("aten.search") else node.args[1::-1]
    require(builder.dtype(bounds) == builder.dtype(numbers), "values and boundaries must have the same dtype")
    numbers = builder.reshape(numbers, (*builder.shape(numbers), 1))
    *batch, count = builder.shape(bounds)
    if batch:
        bounds = builder.reshape(bounds, (*batch, 1, count))
    right = node.kwargs.get("right", False) or node.kwargs.get("side") == "right"
    passed = builder.emit("less", [numbers, bounds] if right else [bounds, numbers])
    counted = sum_over(builder, builder.emit("cast", [negation(builder, passed) if right else passed], [0]), -1)
    return builder.emit("cast", [counted], [1])


CUMSUM_BLOCK = 1024
"""The most elements that one matmul sums cumulatively."""


@lowers("aten.cumsum.default")
def cumulative(builder: Builder, node: Application) -> Ref:
    """Sums of the first 1, 2, ... elements along a dimension."""
    source = _floats(builder, first(node))
    rank = len(node.shape)
    axis = node.args[1] % rank
    size = node.shape[axis]
    axis_last = [other for other in range(rank) if other != axis] + [axis]
    rows = matrix(builder, builder.permute(source, axis_last), element_count(node.shape) // size)
    summed = builder.reshape(running_sum(builder, rows), tuple(node.shape[other] for other in axis_last))
    inverse_order = [axis_last.index(other) for other in range(rank)]
    return _cast_to_result(builder, node, builder.permute(summed, inverse_order))


def running_sum(builder: Builder, rows: Ref) -> Ref:
    """Compute each row's cumulative sum by a matmul with a triangle of ones.

    Long rows are split into blocks, and each block gets the totals of the earlier ones added.
    """
    count, size = builder.shape(rows)
    if size > CUMSUM_BLOCK:
        blocks, width = -(-size // CUMSUM_BLOCK), CUMSUM_BLOCK
        wide = builder.reshape(pad(builder, rows, [(0, 0, 0), (0, blocks * width - size, 0)]), (count * blocks, width))
        within = builder.reshape(running_sum(builder, wide), (count, blocks, width))
        sums = builder.reshape(builder.seen(within, builder.view(within).slice(2, width - 1, 1)), (count, blocks))
        before = builder.emit("sub", [running_sum(builder, sums), sums])
        cumulative_sums = builder.emit("add", [within, builder.reshape(before, (count, blocks, 1))])
        cumulative_sums = builder.reshape(cumulative_sums, (count, blocks * width))
        return builder.seen(cumulative_sums, builder.view(cumulative_sums).slice(1, 0, size))
    early = builder.emit("iota", (), (0, 1, size))
    late = builder.emit("less", [early, builder.reshape(early, (size, 1))])
    return builder.matmul(rows, builder.emit("sub", [builder.constant(1.0), builder.step(Opcode.I32_TO_F32, late)]))


@lowers("aten.cumprod.default")
def cumulative_product(builder: Builder, node: Application) -> Ref:
    """Cumulative products along a dimension, by doubling the length of the runs."""
    result = _floats(builder, first(node))
    axis = node.args[1] % len(node.shape)
    length, size = 1, node.shape[axis]
    while length < size:
        early = builder.seen(result, builder.view(result).slice(axis, 0, size - length))
        amounts = [(0, 0, 0)] * len(node.shape)
        amounts[axis] = (length, 0, 0)
        result = builder.emit("mul", [result, pad(builder, early, amounts, 1)])
        length *= 2
    return _cast_to_result(builder, node, result)


@lowers("aten.any.default", "aten.any.dim", "aten.any.dims")
@lowers("aten.all.default", "aten.all.dim", "aten.all.dims", "aten._is_all_true.default")
def any_or_all(builder: Builder, node: Application) -> Ref:
    """Test whether the count of true, or of false, elements is above 0."""
    is_true = truth(builder, first(node))
    is_all = not node.name.startswith("aten.any")
    counted = builder.emit("cast", [negation(builder, is_true) if is_all else is_true], [0])
    axes = node.args[1] if len(node.args) > 1 else None
    count = builder.reshape(sum_over(builder, counted, axes), node.shape)
    is_none = builder.emit("equal", [count, builder.constant(0.0)])
    return builder.note_bool(is_none) if is_all else negation(builder, is_none)


@lowers("aten.linalg_solve_triangular.default")
def solve_triangular(builder: Builder, node: Application) -> Ref:
    """x with a x = b. With a = d (1 - n), d its diagonal, x is (1 + n) (1 + n^2) (1 + n^4) ... b / d: powers of n from
    its size on are 0."""
    matrix, right_side = node.args[:2]
    upper, left = node.kwargs["upper"], node.kwargs.get("left", True)
    swap = [*range(len(node.shape) - 2), len(node.shape) - 1, len(node.shape) - 2]
    if not left:  # x a = b is a^T x^T = b^T
        matrix, right_side, upper = builder.permute(matrix, swap), builder.permute(right_side, swap), not upper
    size = builder.shape(matrix)[-1]
    row, column = (
        builder.reshape(builder.emit("iota", (), (0, 1, size)), index_shape) for index_shape in ((size, 1), (1, size))
    )
    is_off_diagonal = builder.emit("less", [row, column] if upper else [column, row])
    zero = builder.constant(0.0)
    if not node.kwargs.get("unitriangular", False):
        chosen = builder.emit("select", [builder.emit("equal", [row, column]), matrix, zero])
        diagonal = builder.reshape(sum_over(builder, chosen, -1), (*builder.shape(matrix)[:-1], 1))
        matrix, right_side = (builder.emit("div", [ref, diagonal]) for ref in (matrix, right_side))
    power = builder.emit("select", [is_off_diagonal, builder.emit("neg", [matrix]), zero])
    reached = 1
    while reached < size:
        right_side = builder.emit("add", [right_side, builder.batch_matmul(power, right_side)])
        reached *= 2
        if reached < size:
            power = builder.batch_matmul(power, power)
    return right_side if left else builder.permute(right_side, swap)
