"""Distributions of random initial weights, and the program nodes that sample them."""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor

from solvent.ml.capture.graph.builder import Builder, Ref

Shape = tuple[int, ...]
FARTHEST_DEVIATIONS = 5.4
"""How far from its mean `Normal.emit` can draw."""


def _moments(tensor: Tensor) -> tuple[float, float]:
    """Mean and standard deviation, without a copy in double precision."""
    numbers = tensor.detach()
    count = tensor.numel()
    mean = float(numbers.mean(dtype=torch.float64))
    square = float(torch.linalg.vector_norm(numbers, dtype=torch.float64)) ** 2 / count
    return mean, math.sqrt(max(square - mean * mean, 0.0))


def _has_moments(tensor: Tensor, mean: float, deviation: float) -> bool:
    """Return whether mean and spread are within seven standard errors of a distribution's."""
    count, (actual_mean, spread) = tensor.numel(), _moments(tensor)
    near = abs(actual_mean - mean) < 7 * deviation / math.sqrt(count)
    return near and abs(spread - deviation) < 7 * deviation / math.sqrt(2 * count)


@dataclass(frozen=True, slots=True)
class Uniform:
    """Uniform in [low, high)."""

    low: float
    high: float

    def fits(self, tensor: Tensor) -> bool:
        """Return whether a tensor could be a sample of this distribution.

        The largest of n values is more than 14/n of the range from the limit once in a million times.
        """
        centre, limit = (self.low + self.high) / 2, (self.high - self.low) / 2
        least, most = (float(end) for end in tensor.detach().aminmax())
        largest = max(most - centre, centre - least)
        if largest > limit * (1 + 1e-6) + 1e-12:
            return False
        is_near = largest >= (1 - 14 / tensor.numel()) * limit
        return tensor.numel() < 200 or (is_near and _has_moments(tensor, centre, limit / math.sqrt(3)))

    @property
    def bounds(self) -> tuple[float, float]:
        """The least and the greatest float32 value of a draw."""
        return float(np.float32(self.low)), float(np.float32(self.high))

    def scaled(self, factor: float) -> Uniform:
        """Return the distribution scaled by a positive factor."""
        return Uniform(self.low * factor, self.high * factor)

    def emit(self, builder: Builder, shape: Shape) -> Ref:
        """Emit the nodes that sample a tensor of this shape."""
        return builder.uniform(self.low, self.high, shape)


@dataclass(frozen=True, slots=True)
class Normal:
    """A normal distribution with this mean and standard deviation, from which to draw initial weights. Use it in a
    task file's variable ``INITIAL`` (docs/reference/models.md#task-files)."""

    mean: float
    deviation: float

    def fits(self, tensor: Tensor) -> bool:
        """Return whether a tensor's mean and standard deviation are within seven standard errors."""
        return tensor.numel() < 20 or _has_moments(tensor, self.mean, self.deviation)

    @property
    def bounds(self) -> tuple[float, float]:
        """The least and the greatest value of an init program's draw."""
        reach = FARTHEST_DEVIATIONS * self.deviation
        return self.mean - reach, self.mean + reach

    def scaled(self, factor: float) -> Normal:
        """Return the distribution scaled by a positive factor."""
        return Normal(self.mean * factor, self.deviation * factor)

    def emit(self, builder: Builder, shape: Shape) -> Ref:
        """Emit the inverse CDF at a uniform x in (-1, 1): x P(-log(1 - x^2)), then scaled.

        P is a fit of degree 8 with a relative error below 2.1e-4 up to the farthest draw, at 5.4 deviations.
        """
        x = builder.uniform(-1 + 2.0**-24, 1.0, shape)
        one = builder.constant(1.0)
        sides = builder.emit("mul", [builder.emit("sub", [one, x]), builder.emit("add", [one, x])])
        w = builder.emit("neg", [builder.emit("log", [sides])])
        series = builder.constant(_PROBIT[-1])
        for coefficient in reversed(_PROBIT[:-1]):
            series = builder.emit("add", [builder.emit("mul", [series, w]), builder.constant(coefficient)])
        standard = builder.emit("mul", [x, series])
        drawn = builder.emit("mul", [standard, builder.constant(self.deviation)])
        return drawn if self.mean == 0 else builder.emit("add", [drawn, builder.constant(self.mean)])


Draw = Uniform | Normal
_PROBIT = (
    1.2535651731336075, 0.3255310710938052, 0.02069662864101415, -0.006065131874167974, 0.0006248946121666048,
    -3.2202989429565766e-05, 6.777741101810471e-07, 4.721129183649807e-09, -3.0537748170349004e-10,
)  # fmt: skip


def normal_of(x: np.ndarray) -> np.ndarray:
    """Map uniform values in (-1, 1) to standard normal ones as `Normal` does, up to the rounding of its log."""
    w = -np.log((1 - x) * (1 + x))
    series = np.full_like(x, _PROBIT[-1])
    for coefficient in reversed(_PROBIT[:-1]):
        series = series * w + np.float32(coefficient)
    return np.asarray(x * series, dtype=np.float32)
