"""Muon (Jordan 2024), as in `torch.optim` but in float32: a matrix moves along its orthogonalised momentum.

PyTorch computes the orthogonal matrix in bfloat16; `solvent.ml.capture.user_step.wrappers` widens that for the
comparison, too.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from solvent.ml.capture.graph.builder import Builder, Ref, Shape
from solvent.ml.capture.lowering.sums import total

RATE, DECAY = "lr", "decay"


def apply_muon(
    builder: Builder, options: Mapping[str, Any], tensors: list[Ref], scalars: Mapping[str, Ref]
) -> list[Ref]:
    """Return the next momentum and parameter. ``tensors``: the parameter, its gradient, the momentum."""
    parameter, gradient, buffer = tensors
    momentum = options["momentum"]
    buffer = _mix(builder, buffer, gradient, 1 - momentum)
    direction = _mix(builder, gradient, buffer, momentum) if options["nesterov"] else buffer
    step = _orthogonal(builder, direction, options)
    rate = builder.emit("mul", [scalars[RATE], builder.constant(_scale(options, builder.shape(parameter)))])
    if DECAY in scalars:
        parameter = builder.emit("mul", [parameter, scalars[DECAY]])
    return [buffer, builder.emit("sub", [parameter, builder.emit("mul", [rate, step])])]


def _mix(builder: Builder, first: Ref, other: Ref, weight: float) -> Ref:
    """first + weight (other - first)."""
    difference = builder.emit("sub", [other, first])
    return builder.emit("add", [first, builder.emit("mul", [builder.constant(weight), difference])])


def _orthogonal(builder: Builder, matrix: Ref, options: Mapping[str, Any]) -> Ref:
    """Return the Newton-Schulz iteration towards the nearest orthogonal matrix."""
    (a, b, c), is_tall = options["ns_coefficients"], builder.shape(matrix)[0] > builder.shape(matrix)[1]
    x = builder.permute(matrix, (1, 0)) if is_tall else matrix
    norm = builder.emit("sqrt", [total(builder, builder.emit("mul", [matrix, matrix]))])
    x = builder.emit("div", [x, builder.emit("maximum", [norm, builder.constant(options["eps"])])])
    for _ in range(options["ns_steps"]):
        gram = builder.matmul(x, builder.permute(x, (1, 0)))
        update = _combine(builder, (b, gram), (c, builder.matmul(gram, gram)))
        x = _combine(builder, (a, x), (1.0, builder.matmul(update, x)))
    return builder.materialise(builder.permute(x, (1, 0))) if is_tall else x


def _combine(builder: Builder, *terms: tuple[float, Ref]) -> Ref:
    """Return the weighted sum of two matrices."""
    first, other = (
        ref if weight == 1 else builder.emit("mul", [builder.constant(weight), ref]) for weight, ref in terms
    )
    return builder.emit("add", [first, other])


def _scale(options: Mapping[str, Any], shape: Shape) -> float:
    """Return the learning rate's factor for a matrix of this shape."""
    rows, columns = shape
    if options["adjust_lr_fn"] in (None, "original"):
        return math.sqrt(max(1, rows / columns))
    return 0.2 * math.sqrt(max(rows, columns)) if options["adjust_lr_fn"] == "match_rms_adamw" else 1.0
