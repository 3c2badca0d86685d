"""The operator table in ordinary PyTorch, which a solver uses in tolerant mode.

Each entry of `OPERATORS` takes a typed node and a device, and returns a function of the node's inputs. Results are
close to the definition in ``runtime/vm`` but rarely bit-identical, because PyTorch sums in its own order. Random
numbers are exact, so a solver's dropout masks match its verifiers'. u32 words are held as int64.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import torch
from torch import Tensor
from torch.nn import functional

from solvent.ml.tolerant import layout_ops
from solvent.ml.tolerant.layout_ops import (
    NAN,
    Build,
    Function,
    float_from_bits,
    mask_indices,
    strided_view,
    truncate,
    without_attributes,
)
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operator_base import Application
from solvent.runtime.vm.operators_linear import FLAT_BLOCK
from solvent.runtime.vm.operators_map import decode_line

# -- Element by element ------------------------------------------------------------------------------------------------


def _flag(x: Tensor) -> Tensor:
    return x.to(torch.int32)


def _gelu_slope(x: Tensor) -> Tensor:
    density = torch.exp(x * x * -0.5) * (1 / math.sqrt(2 * math.pi))
    return 0.5 * (1 + torch.erf(x * math.sqrt(0.5))) + x * density


def _select(condition: Tensor, chosen: Tensor, other: Tensor) -> Tensor:
    return torch.where(condition != 0, chosen, other)


STEPS: dict[Opcode, Callable[..., Tensor]] = {
    **dict.fromkeys((Opcode.ADD_F32, Opcode.ADD_I32), torch.add),
    **dict.fromkeys((Opcode.SUB_F32, Opcode.SUB_I32), torch.sub),
    **dict.fromkeys((Opcode.MUL_F32, Opcode.MUL_I32), torch.mul),
    **dict.fromkeys((Opcode.EQUAL_F32, Opcode.EQUAL_I32), lambda x, y: _flag(x == y)),
    **dict.fromkeys((Opcode.LESS_F32, Opcode.LESS_I32), lambda x, y: _flag(x < y)),
    **dict.fromkeys((Opcode.SELECT_F32, Opcode.SELECT_I32), _select),
    Opcode.LESS_EQUAL_F32: lambda x, y: _flag(x <= y),
    Opcode.DIV_F32: torch.div,
    Opcode.MAX_F32: torch.maximum,
    Opcode.MIN_F32: torch.minimum,
    Opcode.NEG_F32: torch.neg,
    Opcode.ABS_F32: torch.abs,
    Opcode.SQRT_F32: torch.sqrt,
    Opcode.RSQRT_F32: torch.rsqrt,
    Opcode.EXP_F32: torch.exp,
    Opcode.LOG_F32: torch.log,
    Opcode.TANH_F32: torch.tanh,
    Opcode.SIGMOID_F32: torch.sigmoid,
    Opcode.ERF_F32: torch.erf,
    **dict.fromkeys((Opcode.GELU_F32, Opcode.QUICK_GELU_F32), functional.gelu),
    **dict.fromkeys((Opcode.GELU_SLOPE_F32, Opcode.QUICK_GELU_SLOPE_F32), _gelu_slope),
    Opcode.SIN_F32: torch.sin,
    Opcode.COS_F32: torch.cos,
    Opcode.I32_TO_F32: lambda x: x.float(),
    Opcode.F32_TO_I32: truncate,
}
"""What a step of a map does."""


def _map(node: Application, device: str) -> Function:
    line = decode_line(node.attributes, node.inputs)
    constants = [torch.tensor(float_from_bits(bits), device=device) for bits in line.constants]
    shape = node.outputs[0].shape

    def function(*inputs: Tensor) -> tuple[Tensor, ...]:
        slots = [*inputs, *constants]
        for opcode, read in line.steps:
            slots.append(STEPS[opcode](*(slots[slot] for slot in read)))
        return tuple(slots[slot].expand(shape) for slot in line.outputs)

    return function


def _relu_backward(grad: Tensor, x: Tensor) -> Tensor:
    return torch.where(x <= 0, 0.0, grad)


def _sgd(node: Application, device: str) -> Function:
    momentum, decay = map(float_from_bits, node.attributes[:2])

    def function(parameter: Tensor, gradient: Tensor, buffer: Tensor, rate: Tensor) -> tuple[Tensor, Tensor]:
        gradient = torch.add(gradient, parameter, alpha=decay) if decay else gradient
        buffer = buffer * momentum + gradient
        direction = torch.add(gradient, buffer, alpha=momentum) if node.attributes[2] else buffer
        return buffer, parameter - rate * direction

    return function


# -- Products ----------------------------------------------------------------------------------------------------------


def _matmul(node: Application, device: str) -> Function:
    left, right = node.attributes
    return lambda a, b: (a.t() if left else a) @ (b.t() if right else b)


def _batch_matmul(node: Application, device: str) -> Function:
    (first, second, rows, columns, inner), views = node.attributes[:5], node.attributes[5:15]

    def function(a: Tensor, b: Tensor) -> Tensor:
        left = strided_view(a, views[0], (first, second, rows, inner), views[1:5])
        right = strided_view(b, views[5], (first, second, inner, columns), views[6:10])
        product = left @ right
        return product.transpose(1, 2) if node.attributes[15] else product

    return function


def _conv2d(node: Application, device: str) -> Function:
    stride, (top, bottom, left, right), spread, apart = (
        node.attributes[first:last] for first, last in ((0, 2), (2, 6), (6, 8), (8, 10))
    )
    is_even = top == bottom >= 0 and left == right >= 0

    def function(image: Tensor, weight: Tensor) -> Tensor:
        if spread != (1, 1):
            size = [(pixels - 1) * step + 1 for pixels, step in zip(image.shape[2:], spread, strict=True)]
            wide = image.new_zeros((*image.shape[:2], *size))
            wide[:, :, :: spread[0], :: spread[1]] = image
            image = wide
        if not is_even:
            image = functional.pad(image, (left, right, top, bottom))
        padding = (top, left) if is_even else (0, 0)
        return functional.conv2d(image, weight, None, stride, padding, apart, node.attributes[10])

    return function


PRODUCTS: dict[str, Build] = {"matmul": _matmul, "batch_matmul": _batch_matmul, "conv2d": _conv2d}
"""Operators that tensor cores compute: their operands may be rounded to the precision in use."""


# -- Sums and rows -----------------------------------------------------------------------------------------------------


def _block_sum(x: Tensor) -> Tensor:
    flat = x.reshape(-1)
    return functional.pad(flat, (0, -len(flat) % FLAT_BLOCK)).view(-1, FLAT_BLOCK).sum(1)


def _row_max(x: Tensor) -> tuple[Tensor, Tensor]:
    largest, place = x.max(-1)
    return largest, _flag(place)


def _log_softmax(x: Tensor) -> tuple[Tensor, Tensor, Tensor]:
    result = functional.log_softmax(x, 1)
    return x.amax(1), -result.amax(1), result


def _log_softmax_backward(grad: Tensor, result: Tensor) -> tuple[Tensor, Tensor]:
    total = grad.sum(1)
    return total, grad - torch.exp(result) * total[:, None]


def _softmax(node: Application, device: str) -> Function:
    scale, rows, columns = float_from_bits(node.attributes[0]), node.inputs[0].shape[-2:-1], node.inputs[0].shape[-1]
    hidden = torch.ones((*rows, columns), dtype=torch.bool, device=device).triu(1) if node.attributes[1] else None

    def function(x: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        scaled = x * scale if hidden is None else (x * scale).masked_fill(hidden, -math.inf)
        result = functional.softmax(scaled, -1)
        return scaled.amax(-1, keepdim=True), 1 / result.amax(-1, keepdim=True), result

    return function


def _softmax_backward(node: Application, device: str) -> Function:
    scale = float_from_bits(node.attributes[0])

    def function(grad: Tensor, result: Tensor) -> tuple[Tensor, Tensor]:
        dot = (grad * result).sum(-1, keepdim=True)
        return dot, (grad - dot) * result * scale

    return function


def _layer_norm(node: Application, device: str) -> Function:
    columns, epsilon = node.inputs[0].shape[-1:], float_from_bits(node.attributes[0])

    def function(x: Tensor, weight: Tensor | None = None, bias: Tensor | None = None) -> tuple[Tensor, Tensor, Tensor]:
        result, mean, deviation = torch.native_layer_norm(x, columns, weight, bias, epsilon)
        return mean, deviation, result

    return function


def _layer_norm_backward(
    grad: Tensor, x: Tensor, mean: Tensor, deviation: Tensor, weight: Tensor | None = None
) -> tuple[Tensor, Tensor, Tensor]:
    grad = grad if weight is None else grad * weight
    normal = (x - mean) * deviation
    first, second = grad.mean(-1, keepdim=True), (grad * normal).mean(-1, keepdim=True)
    return first, second, (grad - first - normal * second) * deviation


def _nll(logs: Tensor, label: Tensor) -> Tensor:
    known, index = mask_indices(label, logs.shape[1])
    return torch.where(known, -logs.gather(1, index[:, None])[:, 0], NAN)


def _nll_backward(node: Application, device: str) -> Function:
    classes = torch.arange(node.attributes[0], device=device)
    return lambda scale, label: torch.where(label[:, None] == classes, -scale, 0.0)


_PLAIN: dict[str, Function] = {
    "add": torch.add,
    "sub": torch.sub,
    "mul": torch.mul,
    "div": torch.div,
    "maximum": torch.maximum,
    "minimum": torch.minimum,
    "equal": STEPS[Opcode.EQUAL_F32],
    "less": STEPS[Opcode.LESS_F32],
    "less_equal": STEPS[Opcode.LESS_EQUAL_F32],
    "neg": torch.neg,
    "abs": torch.abs,
    "sqrt": torch.sqrt,
    "exp": torch.exp,
    "log": torch.log,
    "relu": torch.relu,
    "relu_backward": _relu_backward,
    "select": _select,
    "row_sum": lambda x: x.sum(1),
    "col_sum": lambda x: x.sum(0),
    "block_sum": _block_sum,
    "block_square_sum": lambda x: _block_sum(x * x),
    "row_max": _row_max,
    "log_softmax": _log_softmax,
    "log_softmax_backward": _log_softmax_backward,
    "layer_norm_backward": _layer_norm_backward,
    "nll": _nll,
}
"""Operators without attributes."""

OPERATORS: dict[str, Build] = {
    **layout_ops.OPERATORS,
    **PRODUCTS,
    **{name: without_attributes(function) for name, function in _PLAIN.items()},
    "map": _map,
    "sgd": _sgd,
    "softmax": _softmax,
    "softmax_backward": _softmax_backward,
    "layer_norm": _layer_norm,
    "nll_backward": _nll_backward,
}
