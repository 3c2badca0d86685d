"""Lowering of random operators to Philox. All solvers draw the same numbers, which differ from PyTorch's.

The overloads with a generator are those of ``generator=None``: the tracer refuses any other.
"""

from __future__ import annotations

import torch

from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.init.distributions import Normal, Uniform
from solvent.ml.capture.lowering.base import Application, integer, lowers, require, tensor
from solvent.ml.capture.lowering.sums import running_sum
from solvent.runtime.commitments import element_count


@lowers("aten.bernoulli.p", "aten.bernoulli.default", "aten.bernoulli.Tensor")
def bernoulli(builder: Builder, node: Application) -> Ref:
    """1 with probability p, else 0."""
    probability = node.argument(1, "p")
    probability = node.args[0] if probability is None else tensor(builder, probability)
    drawn = builder.uniform(0.0, 1.0, node.shape)
    return builder.emit("cast", [builder.emit("less", [drawn, probability])], [0])


@lowers("aten.multinomial.default")
def draw_class(builder: Builder, node: Application) -> Ref:
    """Return the first class whose cumulative probability exceeds a uniform number times the total."""
    weights, count = node.args[:2]
    require(
        count == 1 or node.argument(2, "replacement", False),
        "drawing several samples without replacement is not supported; use topk of random noise",
    )
    shape = builder.shape(weights)
    rows = builder.reshape(weights, (element_count(shape[:-1]), shape[-1]))
    sums = running_sum(builder, rows)
    total = builder.seen(sums, builder.view(sums).slice(1, shape[-1] - 1, 1))
    drawn = builder.reshape(builder.uniform(0.0, 1.0, node.shape), (element_count(shape[:-1]), count))
    drawn = builder.reshape(builder.emit("mul", [drawn, total]), (element_count(shape[:-1]), count, 1))
    later = builder.emit("less", [drawn, builder.reshape(sums, (element_count(shape[:-1]), 1, shape[-1]))])
    indices = builder.emit_all("row_max", [builder.emit("cast", [later], [0])])[1]
    return builder.reshape(indices, node.shape)


@lowers(
    "aten.rand_like.default",
    "aten.rand.default",
    "aten.uniform.default",
    "aten.rand_like.generator",
    "aten.rand.generator",
)
def random_uniform(builder: Builder, node: Application) -> Ref:
    return Uniform(*_bounds(node)).emit(builder, node.shape)


@lowers("aten.exponential.default")
def random_exponential(builder: Builder, node: Application) -> Ref:
    """-log(1 - x) / rate of uniform numbers, as for Gumbel softmax."""
    drawn = builder.emit("sub", [builder.constant(1.0), builder.uniform(0.0, 1.0, node.shape)])
    rate = float(node.argument(1, "lambd", 1.0))
    return builder.emit("mul", [builder.emit("log", [drawn]), builder.constant(-1 / rate)])


@lowers(
    "aten.randn_like.default",
    "aten.randn.default",
    "aten.normal_functional.default",
    "aten.randn_like.generator",
    "aten.randn.generator",
)
def random_normal(builder: Builder, node: Application) -> Ref:
    return Normal(*_bounds(node)).emit(builder, node.shape)


@lowers("aten.normal.Tensor_Tensor", "aten.normal.Tensor_float", "aten.normal.float_Tensor")
def normal_around(builder: Builder, node: Application) -> Ref:
    mean, deviation = (tensor(builder, argument) for argument in (node.args[0], node.argument(1, "std", 1.0)))
    drawn = Normal(0.0, 1.0).emit(builder, node.shape)
    return builder.emit("add", [mean, builder.emit("mul", [drawn, deviation])])


def _bounds(node: Application) -> tuple[float, float]:
    """Return the arguments of `uniform_` or `normal_` after the tensor: (low, high), or (mean, deviation)."""
    bounds = node.args[1:] if node.name in ("aten.uniform.default", "aten.normal_functional.default") else ()
    return float((*bounds, 0.0)[0]), float((*bounds, 0.0, 1.0)[1] if len(bounds) != 1 else 1.0)


MAX_INTEGER_RANGE = 1 << 24
"""Random integers come from a float with 24 random bits."""


@lowers(
    "aten.randint.default",
    "aten.randint.low",
    "aten.randint_like.default",
    "aten.randint_like.low_dtype",
    "aten.randint.generator",
    "aten.randint.low_generator",
    "aten.randint_like.generator",
    "aten.randint_like.low_generator_dtype",
)
def random_integers(builder: Builder, node: Application) -> Ref:
    """Uniform numbers in [0, high - low), truncated, plus low."""
    *lowest, high = (number for number in node.args if isinstance(number, int))
    low = lowest[0] if lowest else 0
    require(
        high - low <= MAX_INTEGER_RANGE,
        f"a range of {high - low:,} random integers exceeds the limit of {MAX_INTEGER_RANGE:,}",
    )
    drawn = builder.emit("cast", [builder.uniform(0.0, float(high - low), node.shape)], [1])
    drawn = builder.emit("add", [drawn, integer(builder, low)])
    return builder.emit("cast", [drawn], [0]) if node.dtype == torch.float32 else drawn
