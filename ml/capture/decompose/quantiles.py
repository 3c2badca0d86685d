"""``torch.quantile`` and ``torch.nanquantile``, decomposed into operators that programs support.

From release 2.14 on PyTorch computes the positions of quantiles in float64, which programs lack. Here they are float32,
so that every release gives the same program.
"""

from __future__ import annotations

from typing import Any

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode

from solvent.ml.capture.data_dependent.selections import Selection
from solvent.ml.capture.graph.builder import Refused

IGNORES_NAN = {torch.quantile: False, Tensor.quantile: False, torch.nanquantile: True, Tensor.nanquantile: True}
ROUNDING = {"lower": torch.floor, "higher": torch.ceil, "nearest": torch.round}
INTERPOLATIONS = ("linear", "midpoint", *ROUNDING)


class Float32Quantiles(TorchFunctionMode):
    """Replaces PyTorch's quantiles by `quantile`, however they were imported. Masked rows have rules of their own."""

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if func in IGNORES_NAN and not any(isinstance(argument, Selection) for argument in (*args, *kwargs.values())):
            return quantile(IGNORES_NAN[func], *args, **kwargs)
        return func(*args, **kwargs)


def quantile(
    ignores_nan: bool,
    input: Tensor,
    q: Tensor | float,
    dim: int | None = None,
    keepdim: bool = False,
    *,
    interpolation: str = "linear",
) -> Tensor:
    """Compute the quantiles ``q`` of the input. Several quantiles make a new first dimension."""
    if interpolation not in INTERPOLATIONS:
        raise Refused(
            f"quantile does not support interpolation={interpolation!r}; use one of {', '.join(INTERPOLATIONS)}"
        )
    if not isinstance(q, Tensor):
        if not 0 <= q <= 1:
            raise Refused(f"quantile needs q between 0 and 1, got {q}")
        q = torch.scalar_tensor(q, dtype=input.dtype)
    rows = _sort_rows(input, dim, keepdim)
    if ignores_nan:
        positions = q * (rows.isnan().logical_not().sum(-1, keepdim=True) - 1)
        positions = positions.masked_fill(positions < 0, 0)
    else:  # NaN is sorted last
        last = rows.shape[-1] - 1
        positions, has_nan = q * last, rows.isnan().any(-1, keepdim=True)
        positions, has_nan = torch.broadcast_tensors(positions, has_nan)  # type: ignore[no-untyped-call]
        positions = positions.masked_fill(has_nan, last)
    values = _interpolate(rows, positions, interpolation)
    return values.squeeze(-1) if q.dim() == 0 else values.unsqueeze(0).transpose(0, -1).squeeze(-1)


def _sort_rows(source: Tensor, dim: int | None, keepdim: bool) -> Tensor:
    """Shape (*shape of one quantile, values that it is taken of), sorted along the last dimension."""
    if dim is None or source.dim() == 0:
        return source.flatten().sort().values.reshape(*[1] * source.dim() * keepdim, -1)
    dim = range(source.dim())[dim]
    rows = source if dim == source.dim() - 1 else source.unsqueeze(-1).transpose(dim, -1)
    return rows.sort().values.view(*source.shape[:dim], *[1] * keepdim, *source.shape[dim + 1 :], -1)


def _interpolate(rows: Tensor, positions: Tensor, interpolation: str) -> Tensor:
    if interpolation in ROUNDING:
        return rows.gather(-1, ROUNDING[interpolation](positions).long())
    below = positions.long()
    lower = rows.gather(-1, below)
    weights = torch.full_like(positions, 0.5) if interpolation == "midpoint" else positions - below
    return lower.lerp(rows.gather(-1, positions.ceil().long()), weights)
