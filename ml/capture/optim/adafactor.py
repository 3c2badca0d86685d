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


def adafactor_columns(options: Mapping[str, Any], rates: np.ndarray, times: np.ndarray) -> dict[str, np.ndarray]:
    """Return min(lr, 1 / sqrt(t)), the new squares' weight t^beta2_decay, and 1 - lr * weight decay, from t = 1."""
    steps = times.astype(np.float64)
    columns = {RATE: np.minimum(rates, 1 / np.sqrt(steps)), WEIGHT: steps ** options["beta2_decay"]}
    return columns | ({DECAY: 1 - rates * options["weight_decay"]} if options["weight_decay"] else {})


def apply_adafactor(
    builder: Builder, options: Mapping[str, Any], tensors: list[Ref], scalars: Mapping[str, Ref]
) -> list[Ref]:
    """Return the next state and parameter. ``tensors``: the parameter, its gradient, the state."""
    parameter, gradient, *state = tensors
    eps1, eps2 = options["eps"]
    eps1 = float(np.finfo(np.float32).eps) if eps1 is None else eps1
    squares = builder.emit("mul", [gradient, gradient])
    means = [_mean_as(builder, squares, builder.shape(ref)) for ref in state]
    next_state = [mix(builder, *pair, scalars[WEIGHT]) for pair in zip(state, means, strict=True)]
    variance = next_state[0]
    if len(next_state) == 2:
        rows, columns = next_state
        shape = builder.shape(rows)
        row_mean = _clamp_min(builder, _mean_as(builder, rows, (*shape[:-2], 1, 1)), eps1)
        variance = builder.emit("div", [builder.emit("mul", [rows, columns]), row_mean])
    root = builder.step(Opcode.RSQRT_F32, _clamp_min(builder, variance, eps1 * eps1))
    update = builder.emit("mul", [root, gradient])
    size = _clamp_min(builder, _rms(builder, parameter), eps2)
    excess = builder.emit("div", [_rms(builder, update), builder.constant(options["d"])])
    rate = builder.emit("div", [builder.emit("mul", [size, scalars[RATE]]), _clamp_min(builder, excess, 1.0)])
    if DECAY in scalars:
        parameter = builder.emit("mul", [parameter, scalars[DECAY]])
    return [*next_state, builder.emit("sub", [parameter, builder.emit("mul", [rate, update])])]


def kept_by_transformers(options: Mapping[str, Any], shape: Shape) -> dict[str, Shape]:
    """Return the state of Transformers' version, whose means lack the dimension that they are taken over."""
    means = {"square": shape} if len(shape) < 2 else {"rows": shape[:-1], "columns": (*shape[:-2], shape[-1])}
    return means if options["beta1"] is None else means | {"momentum": shape}


def transformers_columns(options: Mapping[str, Any], rates: np.ndarray, times: np.ndarray) -> dict[str, np.ndarray]:
    """Return the learning rate, and the weight t^decay_rate of the latest squares; t counts from 1."""
    steps = times.astype(np.float64)
    return {RATE: rates, WEIGHT: steps ** options["decay_rate"]}


def apply_as_transformers(
    builder: Builder, options: Mapping[str, Any], tensors: list[Ref], scalars: Mapping[str, Ref]
) -> list[Ref]:
    """Return the next state and parameter in Transformers' version. ``tensors`` are as for `apply_adafactor`."""
    parameter, gradient, *state = tensors
    eps1, eps2 = options["eps"]
    squares = builder.emit("add", [builder.emit("mul", [gradient, gradient]), builder.constant(eps1)])
    shapes = kept_by_adafactor(options, builder.shape(parameter)).values()
    means = [
        mix(builder, builder.reshape(old, shape), _mean_as(builder, squares, shape), scalars[WEIGHT])
        for old, shape in zip(state, shapes, strict=False)
    ]
    next_state = [builder.reshape(mean, builder.shape(old)) for mean, old in zip(means, state, strict=False)]

    scale = builder.step(Opcode.RSQRT_F32, means[-1])
    if len(means) == 2:  # each factor has its own root, since the product of two epsilons would be 0
        rows = means[0]
        row_mean = _mean_as(builder, rows, (*builder.shape(rows)[:-2], 1, 1))
        scale = builder.emit("mul", [builder.step(Opcode.RSQRT_F32, builder.emit("div", [rows, row_mean])), scale])
    update = builder.emit("mul", [scale, gradient])
    rate = scalars[RATE]
    if options["scale_parameter"]:
        rate = builder.emit("mul", [rate, _clamp_min(builder, _rms(builder, parameter), eps2)])
    excess = builder.emit("div", [_rms(builder, update), builder.constant(options["clip_threshold"])])
    update = builder.emit("mul", [update, builder.emit("div", [rate, _clamp_min(builder, excess, 1.0)])])

    if options["beta1"] is not None:
        update = mix(builder, state[-1], update, builder.constant(1 - options["beta1"]))
        next_state.append(update)
    if options["weight_decay"]:
        decay = builder.emit("mul", [rate, builder.constant(options["weight_decay"])])
        parameter = builder.emit("sub", [parameter, builder.emit("mul", [decay, parameter])])
    return [*map(builder.materialise, next_state), builder.emit("sub", [parameter, update])]


def _mean_as(builder: Builder, source: Ref, shape: Shape) -> Ref:
    """Means over the dimensions that have size 1 in ``shape``."""
    source_shape = builder.shape(source)
    axes = [axis for axis, (size, narrow) in enumerate(zip(source_shape, shape, strict=True)) if size != narrow]
    if not axes:
        return source
    count = element_count(source_shape) // element_count(shape)
    summed = builder.reshape(sum_over(builder, source, axes), shape)
    return builder.emit("div", [summed, builder.constant(float(count))])


def mix(builder: Builder, old: Ref, new: Ref, weight: Ref) -> Ref:
    """Return the running mean old + weight (new - old)."""
    return builder.emit("add", [old, builder.emit("mul", [weight, builder.emit("sub", [new, old])])])


def _clamp_min(builder: Builder, source: Ref, minimum: float) -> Ref:
    return builder.emit("maximum", [source, builder.constant(minimum)])


def _rms(builder: Builder, source: Ref) -> Ref:
    """Return the root mean square."""
    mean = [
        total(builder, builder.emit("mul", [source, source])),
        builder.constant(float(element_count(builder.shape(source)))),
    ]
    return builder.emit("sqrt", [builder.emit("div", mean)])
