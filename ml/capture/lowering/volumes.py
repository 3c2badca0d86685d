"""Lowering of 3-D pooling: one pool over the height and width of every slice, then one over the depth.

The maximum of the first pool's results is the maximum of the box, and ties resolve to the same element.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from solvent.ml.capture.graph.builder import Builder, Ref, Shape
from solvent.ml.capture.lowering.base import Application, first, integer, lowers, require
from solvent.ml.capture.lowering.elementwise import divide_integers
from solvent.ml.capture.lowering.indexing import flat_indices, take_rows
from solvent.ml.capture.lowering.pooling import (
    adaptive_max,
    adaptive_max_backward,
    average_pool,
    average_pool_backward,
    averaging,
    max_pool,
    max_pool_backward,
)
from solvent.ml.capture.lowering.sums import matrix, product_along
from solvent.runtime.commitments import element_count


def _three(value: Any, default: Any = None) -> tuple[int, int, int]:
    """Numbers for depth, height and width; a single one counts for all."""
    numbers = list(value if isinstance(value, Sequence) else [value]) or list(default)
    return (numbers[0], numbers[-2:][0], numbers[-1])


def _layers(builder: Builder, volumes: Ref) -> Ref:
    """[N, C, D, H, W] as images [N, C D, H, W]."""
    require(len(builder.shape(volumes)) == 5, "pooling needs a batch dimension; add one with unsqueeze(0)")
    count, channels, depth, *size = builder.shape(volumes)
    return builder.reshape(volumes, (count, channels * depth, *size))


def _columns(builder: Builder, images: Ref, shape: Shape) -> Ref:
    """Slices as [N, C, D, H W], for a pool over the depth. ``shape``: [N, C, D, ...]."""
    return builder.reshape(images, (*shape[:3], element_count(builder.shape(images)[2:])))


def _split(node: Application, at: int) -> tuple[list[Any], list[Any]]:
    """Split a 3-D pool's kernel, stride and padding into those for height and width, and those for depth."""
    kernel = _three(node.args[at])
    stride = _three(node.argument(at + 1, "stride") or kernel)
    padding = _three(node.argument(at + 2, "padding", 0))
    inner: list[Any] = [kernel[1:], stride[1:], padding[1:]]
    return inner, [(kernel[0], 1), (stride[0], 1), (padding[0], 0)]


# -- Max pooling ------------------------------------------------------------------------------------------------------


def _max_pools(builder: Builder, node: Application, source: Ref, at: int, out: Shape) -> tuple[Application, ...]:
    """Both pools, ready for `max_pool`; the second begins with the results of the first."""
    (inner, outer), dilation = _split(node, at), _three(node.argument(at + 3, "dilation", 1))
    shape = builder.shape(source)
    flat = (shape[0], shape[1] * shape[2], *out[-2:])
    plane_pool = replace(node, args=(_layers(builder, source), *inner, dilation[1:]), kwargs={}, shapes=(flat,))
    values = _columns(builder, max_pool(builder, plane_pool)[0], shape)
    pooled_shape = (*shape[:2], out[-3], element_count(out[-2:]))
    return plane_pool, replace(node, args=(values, *outer, (dilation[0], 1)), kwargs={}, shapes=(pooled_shape,))


@lowers("aten.max_pool3d_with_indices.default")
def max_pool_3d(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    plane_pool, depth_pool = _max_pools(builder, node, first(node), 1, node.shapes[0])
    values, indices = max_pool(builder, depth_pool)
    within = _columns(builder, max_pool(builder, plane_pool)[1], builder.shape(first(node)))
    return builder.reshape(values, node.shapes[0]), _indices(builder, first(node), within, indices, node.shapes[0])


def _indices(builder: Builder, source: Ref, within: Ref, indices: Ref, shape: Shape) -> Ref:
    """Return the number of each chosen element in its volume. ``within``: that in each layer, for every column."""
    *leading, depth, columns = builder.shape(within)
    rows = (element_count(tuple(leading)), depth * columns)
    chosen = builder.reshape(indices, (rows[0], element_count(builder.shape(indices)) // rows[0]))
    table = builder.reshape(within, rows)
    inner = take_rows(builder, matrix(builder, table, element_count(rows)), flat_indices(builder, table, 1, chosen))
    layer = divide_integers(builder, chosen, integer(builder, columns))[0]
    skipped = builder.emit("mul", [layer, integer(builder, element_count(builder.shape(source)[-2:]))])
    return builder.reshape(builder.emit("add", [builder.reshape(inner, builder.shape(chosen)), skipped]), shape)


@lowers("aten.max_pool3d_with_indices_backward.default")
def max_pool_3d_backward(builder: Builder, node: Application) -> Ref:
    """Apply the gradient of each pool, sharing the indices of the forward pass."""
    gradient, source = node.args[:2]
    plane_pool, depth_pool = _max_pools(builder, node, source, 2, builder.shape(gradient))
    depth_gradient = builder.reshape(gradient, depth_pool.shapes[0])
    for pool in (depth_pool, plane_pool):
        depth_gradient = builder.reshape(depth_gradient, pool.shapes[0])
        depth_gradient = max_pool_backward(
            builder, replace(pool, args=(depth_gradient, *pool.args, False, max_pool(builder, pool)[1]))
        )
    return builder.reshape(depth_gradient, builder.shape(source))


# -- Averages ---------------------------------------------------------------------------------------------------------


def _average_pools(builder: Builder, node: Application, source: Ref, at: int, out: Shape) -> tuple[Application, ...]:
    """Both pools, ready for `average_pool`: averages of averages, or sums of sums where a divisor is given."""
    inner, outer = _split(node, at)
    rest = [node.argument(at + 3, "ceil_mode", False), node.argument(at + 4, "count_include_pad", True)]
    divisor, shape = node.argument(at + 5, "divisor_override"), builder.shape(source)
    flat = (shape[0], shape[1] * shape[2], *out[-2:])
    plane_pool = replace(
        node, args=(_layers(builder, source), *inner, *rest, 1 if divisor else None), kwargs={}, shape=flat
    )
    values = _columns(builder, average_pool(builder, plane_pool), shape)
    pooled_shape = (*shape[:2], out[-3], element_count(out[-2:]))
    return plane_pool, replace(node, args=(values, *outer, *rest, divisor), kwargs={}, shape=pooled_shape)


@lowers("aten.avg_pool3d.default")
def average_pool_3d(builder: Builder, node: Application) -> Ref:
    _, depth_pool = _average_pools(builder, node, first(node), 1, node.shape)
    return builder.reshape(average_pool(builder, depth_pool), node.shape)


@lowers("aten.avg_pool3d_backward.default")
def average_pool_3d_backward(builder: Builder, node: Application) -> Ref:
    gradient, source = node.args[:2]
    for pool in reversed(_average_pools(builder, node, source, 2, builder.shape(gradient))):
        gradient = builder.reshape(gradient, pool.shape)
        gradient = average_pool_backward(builder, replace(pool, args=(gradient, *pool.args)))
    return builder.reshape(gradient, builder.shape(source))


# -- Adaptive pools ---------------------------------------------------------------------------------------------------


@lowers("aten._adaptive_avg_pool3d.default")
def adaptive_average_3d(builder: Builder, node: Application) -> Ref:
    result, shape = first(node), builder.shape(first(node))
    for axis in (-1, -2, -3):
        weights = averaging(builder, shape[axis], node.shape[axis])
        result = product_along(builder, result, len(shape) + axis, builder.permute(weights, (1, 0)))
    return result


@lowers("aten._adaptive_avg_pool3d_backward.default")
def adaptive_average_3d_backward(builder: Builder, node: Application) -> Ref:
    result, shape = first(node), node.shape
    for axis in (-1, -2, -3):
        weights = averaging(builder, shape[axis], builder.shape(first(node))[axis])
        result = product_along(builder, result, len(shape) + axis, weights)
    return result


def _adaptive_pools(builder: Builder, node: Application, source: Ref, out: Shape) -> tuple[Application, ...]:
    """Both pools, ready for `adaptive_max`. In the second, each column of slices is an image of one row."""
    shape = builder.shape(source)
    flat = (shape[0], shape[1] * shape[2], *out[-2:])
    plane_pool = replace(node, args=(_layers(builder, source), out[-2:]), shapes=(flat,))
    permuted = builder.permute(_columns(builder, adaptive_max(builder, plane_pool)[0], shape), (0, 1, 3, 2))
    count = shape[1] * element_count(out[-2:])
    values = builder.reshape(permuted, (shape[0], count, 1, shape[2]))
    return plane_pool, replace(node, args=(values, (1, out[-3])), shapes=((shape[0], count, 1, out[-3]),))


@lowers("aten.adaptive_max_pool3d.default")
def adaptive_max_3d(builder: Builder, node: Application) -> tuple[Ref, None]:
    """Omits the indices, which only the backward pass reads."""
    out = node.shapes[0]
    _, depth_pool = _adaptive_pools(builder, node, first(node), out)
    values = adaptive_max(builder, depth_pool)[0]
    permuted = builder.reshape(values, (*out[:2], *out[-2:], out[-3]))
    return builder.permute(permuted, (0, 1, 4, 2, 3)), None


@lowers("aten.adaptive_max_pool3d_backward.default")
def adaptive_max_3d_backward(builder: Builder, node: Application) -> Ref:
    gradient, source = node.args[:2]
    shape, out = builder.shape(source), builder.shape(gradient)
    plane_pool, depth_pool = _adaptive_pools(builder, node, source, out)
    depth_gradient = builder.reshape(builder.permute(gradient, (0, 1, 3, 4, 2)), depth_pool.shapes[0])
    depth_gradient = adaptive_max_backward(
        builder, replace(depth_pool, args=(depth_gradient, depth_pool.args[0], adaptive_max(builder, depth_pool)[1]))
    )
    depth_gradient = builder.permute(
        builder.reshape(depth_gradient, (*shape[:2], *out[-2:], shape[2])), (0, 1, 4, 2, 3)
    )
    depth_gradient = builder.reshape(depth_gradient, plane_pool.shapes[0])
    depth_gradient = adaptive_max_backward(
        builder, replace(plane_pool, args=(depth_gradient, plane_pool.args[0], adaptive_max(builder, plane_pool)[1]))
    )
    return builder.reshape(depth_gradient, shape)
