"""Adafactor (Shazeer and Stern 2018), as in `torch.optim` and as in Transformers.

For a matrix it keeps only the row and column means of the squared gradients. Steps are relative to the weights' RMS.
Transformers' version adds its epsilon to the squares, may have momentum, and may leave out the RMS.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np

from solvent.ml.capture.graph.builder import Builder, Ref, Shape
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
    after = [mix(builder, *pair, scalars[WEIGHT]) for pair in zip(kept, means, strict=True)]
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


def kept_by_transformers(options: Mapping[str, Any], shape: Shape) -> dict[str, Shape]:
    """Return the state of Transformers' version, whose means lack the dimension that they are taken over."""
    means = {"square": shape} if len(shape) < 2 else {"rows": shape[:-1], "columns": (*shape[:-2], shape[-1])}
    return means if options["beta1"] is None else means | {"momentum": shape}


def transformers_columns(options: Mapping[str, Any], rates: np.ndarray) -> dict[str, np.ndarray]:
    """Return the learning rate, and the weight t^decay_rate of the latest squares; t counts from 1."""
    times = np.arange(1, len(rates) + 1, dtype=np.float64)
    return {RATE: rates, WEIGHT: times ** options["decay_rate"]}


def apply_as_transformers(
    builder: Builder, options: Mapping[str, Any], tensors: list[Ref], scalars: Mapping[str, Ref]
) -> list[Ref]:
    """Return the next state and parameter in Transformers' version. ``tensors`` are as for `apply_adafactor`."""
    parameter, gradient, *kept = tensors
    smallest, least_size = options["eps"]
    squares = builder.emit("add", [builder.emit("mul", [gradient, gradient]), builder.constant(smallest)])
    shapes = kept_by_adafactor(options, builder.shape(parameter)).values()
    means = [
        mix(builder, builder.reshape(old, shape), _mean_as(builder, squares, shape), scalars[WEIGHT])
        for old, shape in zip(kept, shapes, strict=False)
    ]
    after = [builder.reshape(mean, builder.shape(old)) for mean, old in zip(means, kept, strict=False)]

    scale = builder.step(Opcode.RSQRT_F32, means[-1])
    if len(means) == 2:  # each factor has its own root, since the product of two epsilons would be 0
        rows = means[0]
        whole = _mean_as(builder, rows, (*builder.shape(rows)[:-2], 1, 1))
        scale = builder.emit("mul", [builder.step(Opcode.RSQRT_F32, builder.emit("div", [rows, whole])), scale])
    update = builder.emit("mul", [scale, gradient])
    rate = scalars[RATE]
    if options["scale_parameter"]:
        rate = builder.emit("mul", [rate, _at_least(builder, _size(builder, parameter), least_size)])
    excess = builder.emit("div", [_size(builder, update), builder.constant(options["clip_threshold"])])
    update = builder.emit("mul", [update, builder.emit("div", [rate, _at_least(builder, excess, 1.0)])])

    if options["beta1"] is not None:
        update = mix(builder, kept[-1], update, builder.constant(1 - options["beta1"]))
        after.append(update)
    if options["weight_decay"]:
        decay = builder.emit("mul", [rate, builder.constant(options["weight_decay"])])
        parameter = builder.emit("sub", [parameter, builder.emit("mul", [decay, parameter])])
    return [*map(builder.materialise, after), builder.emit("sub", [parameter, update])]


def _mean_as(builder: Builder, source: Ref, shape: Shape) -> Ref:
    """Means over the dimensions that have size 1 in ``shape``."""
    whole = builder.shape(source)
    axes = [axis for axis, (size, narrow) in enumerate(zip(whole, shape, strict=True)) if size != narrow]
    if not axes:
        return source
    count = element_count(whole) // element_count(shape)
    summed = builder.reshape(sum_over(builder, source, axes), shape)
    return builder.emit("div", [summed, builder.constant(float(count))])


def mix(builder: Builder, old: Ref, new: Ref, weight: Ref) -> Ref:
    """Return the running mean old + weight (new - old)."""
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
