"""Adafactor (Shazeer and Stern 2018), as in `torch.optim`.

For a matrix it keeps only the row and column means of the squared gradients. Steps are relative to the weights' RMS.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np

from solvent.ml.capture.builder import Builder, Ref, Shape
from solvent.ml.capture.lowering.sums import sum_over, total
from solvent.runtime.commitments import element_count
from solvent.runtime.vm.opcodes import Opcode

RATE, WEIGHT, DECAY = "lr", "weight", "decay"


def kept_by_adafactor(options: Mapping[str, Any], shape: Shape) -> dict[str, Shape]:
    """Return the state: row and column means over the last two dimensions, or per-element squares for a vector."""
    if len(shape) < 2:
        return {"square": shape}
    return {"rows": (*shape[:-1], 1), "columns": (*shape[:-2], 1, shape[-1])}


def adafactor_columns(options: Mapping[str, Any], rates: np.ndarray) -> dict[str, np.ndarray]:
    """min(lr, 1 / sqrt(t)), the weight t^beta2_decay of the latest squares, and 1 - lr * weight decay; t counts from
    1."""
    times = np.arange(1, len(rates) + 1, dtype=np.float64)
    columns = {RATE: np.minimum(rates, 1 / np.sqrt(times)), WEIGHT: times ** options["beta2_decay"]}
    return columns | ({DECAY: 1 - rates * options["weight_decay"]} if options["weight_decay"] else {})


def apply_adafactor(
    builder: Builder, options: Mapping[str, Any], tensors: list[Ref], scalars: Mapping[str, Ref]
) -> list[Ref]:
    """Return the next state and parameter. ``tensors``: the parameter, its gradient, the state."""
    parameter, gradient, *kept = tensors
    smallest, least_size = options["eps"]
    smallest = float(np.finfo(np.float32).eps) if smallest is None else smallest
    squares = builder.emit("mul", [gradient, gradient])
    means = [_mean_as(builder, squares, builder.shape(ref)) for ref in kept]
    after = [_mix(builder, *pair, scalars[WEIGHT]) for pair in zip(kept, means, strict=True)]
    variance = after[0]
    if len(after) == 2:
        rows, columns = after
        shape = builder.shape(rows)
        whole = _at_least(builder, _mean_as(builder, rows, (*shape[:-2], 1, 1)), smallest)
        variance = builder.emit("div", [builder.emit("mul", [rows, columns]), whole])
    root = builder.step(Opcode.RSQRT_F32, _at_least(builder, variance, smallest * smallest))
    update = builder.emit("mul", [root, gradient])
    size = _at_least(builder, _size(builder, parameter), least_size)
    excess = builder.emit("div", [_size(builder, update), builder.constant(options["d"])])
    rate = builder.emit("div", [builder.emit("mul", [size, scalars[RATE]]), _at_least(builder, excess, 1.0)])
    if DECAY in scalars:
        parameter = builder.emit("mul", [parameter, scalars[DECAY]])
    return [*after, builder.emit("sub", [parameter, builder.emit("mul", [rate, update])])]


def _mean_as(builder: Builder, source: Ref, shape: Shape) -> Ref:
    """Means over the dimensions that have size 1 in ``shape``."""
    whole = builder.shape(source)
    axes = [axis for axis, (size, narrow) in enumerate(zip(whole, shape, strict=True)) if size != narrow]
    if not axes:
        return source
    count = element_count(whole) // element_count(shape)
    summed = builder.reshape(sum_over(builder, source, axes), shape)
    return builder.emit("div", [summed, builder.constant(float(count))])


def _mix(builder: Builder, old: Ref, new: Ref, weight: Ref) -> Ref:
    return builder.emit("add", [old, builder.emit("mul", [weight, builder.emit("sub", [new, old])])])


def _at_least(builder: Builder, source: Ref, least: float) -> Ref:
    return builder.emit("maximum", [source, builder.constant(least)])


def _size(builder: Builder, source: Ref) -> Ref:
    """Return the root mean square."""
    mean = [
        total(builder, builder.emit("mul", [source, source])),
        builder.constant(float(element_count(builder.shape(source)))),
    ]
    return builder.emit("sqrt", [builder.emit("div", mean)])
