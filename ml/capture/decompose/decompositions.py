"""Decompositions of ATen operators without a lowering rule into simpler ones, applied after autograd."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import cache
from typing import Any

import torch
from torch import Tensor
from torch._decomp import core_aten_decompositions

from solvent.ml.capture.decompose.gamma import digamma, log_gamma, polygamma

MAX_HALVINGS, TERMS = 20, 10


def matrix_exponential(matrix: Tensor) -> Tensor:
    """Halve a matrix until its 1-norm is at most 1, sum the series, and square the result as often.

    A program has no branches, so it computes all `MAX_HALVINGS` squares. A norm that needs more gives NaN.
    """
    norm = matrix.abs().sum(-2, keepdim=True).amax(-1, keepdim=True)
    halvings = [norm > 2**count for count in range(MAX_HALVINGS)]
    small = matrix
    for is_needed in halvings:
        small = torch.where(is_needed, small / 2, small)

    identity = torch.eye(matrix.shape[-1])
    result = identity.expand_as(matrix)
    for term in range(TERMS, 0, -1):
        result = identity + small @ result / term
    for is_needed in halvings:
        result = torch.where(is_needed, result @ result, result)
    return torch.where(norm > 2**MAX_HALVINGS, math.nan, result)


def fake_quantize(source: Tensor, scale: float, zero: int, least: int, most: int) -> tuple[Tensor, Tensor]:
    """Round to the quantisation grid. Also returns the mask of unclamped values, where the gradient passes."""
    levels = torch.round(source * (1 / scale)) + zero
    return (levels.clamp(least, most) - zero) * scale, (levels >= least) & (levels <= most)


OWN: dict[Any, Callable[..., Any]] = {
    torch.ops.aten.fake_quantize_per_tensor_affine_cachemask.default: fake_quantize,
    torch.ops.aten.lgamma.default: log_gamma,
    torch.ops.aten.digamma.default: digamma,
    torch.ops.aten.polygamma.default: polygamma,
    torch.ops.aten.linalg_matrix_exp.default: matrix_exponential,
}


@cache
def find_decompositions(*ruled: str) -> dict[Any, Callable[..., Any]]:
    """Return Solvent's decompositions, and PyTorch's for all operators that are not ``ruled``."""
    return OWN | {
        operator: decomposition
        for operator, decomposition in core_aten_decompositions().items()  # type: ignore[no-untyped-call]
        if str(operator) not in ruled and not operator._schema.is_mutable
    }
