"""The gamma function, its derivatives, and gamma and Dirichlet sampling, in simpler operators."""

from __future__ import annotations

import math
from typing import Any

import torch
from torch import Tensor

from solvent.ml.capture.graph.builder import Refused
from solvent.ml.capture.user_step.gamma_sampling import TRIES, gamma_of, shares_of

SHIFT, FAR = 5, 8.0
"""Arguments below the second are moved up by the first, where Stirling's series has eight digits."""


def log_gamma(source: Tensor) -> Tensor:
    """log |Gamma(x)|; below 1/2 by the reflection Gamma(x) Gamma(1 - x) = pi / sin(pi x)."""
    above, own = _moved(source)
    series = (above - 0.5) * above.log() - above + 0.5 * math.log(2 * math.pi)
    inverse = 1 / above
    series = series + inverse * (1 / 12 - inverse**2 * (1 / 360 - inverse**2 / 1260))
    result = series - torch.where(own < FAR, math.prod(own + place for place in range(SHIFT)), 1).log()
    return torch.where(source < 0.5, (math.pi / (math.pi * source).sin().abs()).log() - result, result)


def digamma(source: Tensor) -> Tensor:
    """Return the derivative of `log_gamma`."""
    above, own = _moved(source)
    square = 1 / above**2
    series = above.log() - 0.5 / above - square * (1 / 12 - square * (1 / 120 - square / 252))
    result = series - torch.where(own < FAR, sum(1 / (own + place) for place in range(SHIFT)), 0)
    return torch.where(source < 0.5, result - math.pi / (math.pi * source).tan(), result)


def polygamma(order: int, source: Tensor) -> Any:
    """Derivatives of `digamma`. Only the first is supported."""
    if order != 1:
        return NotImplemented
    above, own = _moved(source)
    square = 1 / above**2
    series = 1 / above + square / 2 + square / above * (1 / 6 - square * (1 / 30 - square / 42))
    result = series + torch.where(own < FAR, sum(1 / (own + place) ** 2 for place in range(SHIFT)), 0)
    return torch.where(source < 0.5, (math.pi / (math.pi * source).sin()) ** 2 - result, result)


def _moved(source: Tensor) -> tuple[Tensor, Tensor]:
    """Arguments for Stirling's series, and these before they were moved up; both of 1 - x below 1/2."""
    own = torch.where(source < 0.5, 1 - source, source)
    return torch.where(own < FAR, own + SHIFT, own), own


def draw_gamma(shape: Tensor, generator: Any = None) -> Tensor:
    """Replace ``torch._standard_gamma``."""
    if shape.requires_grad and torch.is_grad_enabled():
        raise Refused("gradients of samples from a gamma distribution are not supported")
    return gamma_of(shape, torch.randn(TRIES, *shape.shape), torch.rand(TRIES + 1, *shape.shape))


def draw_dirichlet(shape: Tensor, generator: Any = None) -> Tensor:
    """Replace ``torch._sample_dirichlet``."""
    return shares_of(draw_gamma(shape.detach()))
