"""Constant random numbers for both sides of a comparison, whose batches may differ in shape.

Every uniform draw is `SHARE` of its range. So dropout keeps every element and scales it, whatever the padding.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import torch
from torch import Tensor

from solvent.ml.capture.graph.builder import float_bits
from solvent.ml.capture.user_step.eager import SuppliedRandomNumbers
from solvent.ml.capture.user_step.gamma_sampling import TRIES
from solvent.runtime.codec import replace
from solvent.runtime.vm.program import Node, Program

SHARE = 0.375
NORMALS = ("randn", "randn_like", "normal")


def with_constant_draws(program: Program) -> Program:
    """Return the program with the range of each random node narrowed to one number."""

    def narrow(node: Node) -> Node:
        stream, *bounds = node.attributes[:3]
        low, high = np.array(bounds, np.uint32).view(np.float32).tolist()
        number = float_bits(low + SHARE * (high - low))
        return replace(node, attributes=(stream, number, number, *node.attributes[3:]))

    return replace(program, nodes=tuple(narrow(node) if node.op == "uniform" else node for node in program.nodes))


class ConstantRandomNumbers(SuppliedRandomNumbers):  # type: ignore[no-untyped-call]
    """Gives PyTorch's random calls the numbers that `with_constant_draws` gives a program."""

    def __init__(self) -> None:
        super().__init__(())

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if func is torch.ops.aten.bernoulli_.float and len(args) == 2 and 0 <= args[1] <= 1:
            # Dropout's mask. Drawing it is slow, and its numbers would be overwritten.
            mask, chance = args
            return mask.fill_(bool(np.float32(chance) > SHARE))
        return super().__torch_dispatch__(func, types, args, kwargs)

    def hand(self, name: str, func: Any, args: Any, kwargs: Any, result: Tensor) -> Tensor:
        low, high = (-1.0, 1.0) if name in NORMALS else (0.0, 1.0)
        if name == "uniform":
            if len(args) > 1:
                low = args[1]
            if len(args) > 2:
                high = args[2]
        elif name.startswith("randint"):
            bounds = [number for number in args if isinstance(number, int)]
            high = bounds[-1] - sum(bounds[:-1])
        self.draws = [np.full(result.shape, low + SHARE * (high - low), np.float32)]
        if name in ("_standard_gamma", "_sample_dirichlet"):
            # Rejection sampling draws twice: from (-1, 1) for its normal numbers, and from (0, 1).
            self.draws = [
                np.full((TRIES, *result.shape), 2 * SHARE - 1, np.float32),
                np.full((TRIES + 1, *result.shape), SHARE, np.float32),
            ]
        return super().hand(name, func, args, kwargs, result)
