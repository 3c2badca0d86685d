"""Gamma and Dirichlet samples from normal and uniform ones, as both the eager step and its trace compute them."""

from __future__ import annotations

import torch
from torch import Tensor

TRIES = 8
"""One draw in twenty is rejected. After this many tries, one in 10^10 is accepted anyway."""
TINY = 1e-30


def gamma_of(shape: Tensor, normals: Tensor, uniforms: Tensor) -> Tensor:
    """Sample gamma distributions from the first of `TRIES` pairs that is accepted (Marsaglia and Tsang 2000).

    ``normals`` has shape [TRIES, ...], and ``uniforms`` [TRIES + 1, ...].
    """
    *_, last = uniforms
    size = torch.where(shape < 1, shape + 1, shape) - 1 / 3
    cubes = (1 + normals / (9 * size).sqrt()) ** 3
    bound = normals**2 / 2 + size * (1 - cubes + cubes.clamp(min=TINY).log())
    fits = (cubes > 0) & (uniforms[:-1].log() < bound)
    cube = cubes.gather(0, fits.int().argmax(0, keepdim=True)).squeeze(0)
    drawn = size * cube * torch.where(shape < 1, (last.clamp(min=TINY).log() / shape).exp(), 1)
    return drawn.clamp(min=TINY)


def shares_of(gammas: Tensor) -> Tensor:
    return gammas / gammas.sum(-1, keepdim=True)
