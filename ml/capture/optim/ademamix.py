"""AdEMAMix (Pagliardini et al. 2024), as in bitsandbytes: Adam with a second, slow mean of the gradients.

The state has both means in one tensor of shape (2, ...), as the library's does.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

import numpy as np

from solvent.ml.capture.graph.builder import Builder, Ref, Shape, join
from solvent.ml.capture.optim.adafactor import DECAY, RATE, mix

ROOT, SLOW_RATE, SLOW_WEIGHT = "root", "lr_slow", "weight_slow"


def kept_by_ademamix(options: Mapping[str, Any], shape: Shape) -> dict[str, Shape]:
    """Return the state: the fast and the slow mean, and the mean of squares."""
    return {"means": (2, *shape), "square": shape}


def ademamix_columns(options: Mapping[str, Any], rates: np.ndarray, times: np.ndarray) -> dict[str, np.ndarray]:
    """Return the rates of both means, sqrt(1 - beta2^t), 1 - beta3, and the decay. Alpha and beta3 may warm up."""
    beta1, beta2, beta3 = options["betas"]
    alpha = options["alpha"] * np.minimum(times / (options["t_alpha"] or 1), 1)
    slow_beta = np.full(len(rates), beta3)
    if options["t_beta3"]:  # the half-life grows linearly from that of beta1
        progress = np.minimum(times / options["t_beta3"], 1)
        slow_beta = np.minimum(np.exp(1 / ((1 - progress) / math.log(beta1) + progress / math.log(beta3))), beta3)
    columns = {
        RATE: rates / (1 - beta1**times),
        SLOW_RATE: rates * alpha,
        ROOT: np.sqrt(1 - beta2**times),
        SLOW_WEIGHT: 1 - slow_beta,
    }
    return columns | ({DECAY: 1 - rates * options["weight_decay"]} if options["weight_decay"] else {})


def apply_ademamix(
    builder: Builder, options: Mapping[str, Any], tensors: list[Ref], scalars: Mapping[str, Ref]
) -> list[Ref]:
    """Return the next state and parameter. ``tensors``: the parameter, its gradient, the state."""
    parameter, gradient, means, square = tensors
    beta1, beta2, _ = options["betas"]
    fast, slow = (builder.seen(means, builder.view(means).slice(0, index, 1).drop(0)) for index in (0, 1))
    fast = mix(builder, fast, gradient, builder.constant(1 - beta1))
    slow = mix(builder, slow, gradient, scalars[SLOW_WEIGHT])
    square = mix(builder, square, builder.emit("mul", [gradient, gradient]), builder.constant(1 - beta2))

    root = builder.emit("div", [builder.emit("sqrt", [square]), scalars[ROOT]])
    divisor = builder.emit("add", [root, builder.constant(options["eps"])])
    fast_step = builder.emit("mul", [scalars[RATE], fast])
    slow_step = builder.emit("mul", [scalars[SLOW_RATE], slow])
    step = builder.emit("div", [builder.emit("add", [fast_step, slow_step]), divisor])
    if DECAY in scalars:
        parameter = builder.emit("mul", [parameter, scalars[DECAY]])
    stacked = join(builder, [builder.reshape(mean, (1, *builder.shape(square))) for mean in (fast, slow)], 0)
    return [stacked, square, builder.emit("sub", [parameter, step])]
