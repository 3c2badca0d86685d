"""Data-movement, cast and random operators for ``ml/tolerant/operators.py``."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from functools import partial

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from solvent.runtime.vm.operator_base import Application
from solvent.runtime.vm.operators_layout import DTYPE_CODES, MANTISSA_BITS
from solvent.runtime.vm.philox import MULTIPLIERS, ROUNDS, WEYL

Function = Callable[..., "Tensor | tuple[Tensor, ...]"]
Build = Callable[[Application, str], Function]
"""build(node, device) gives the function of a node's inputs."""
TORCH_DTYPES = {"f32": torch.float32, "i32": torch.int32, "u8": torch.uint8, "u32": torch.int64}
NAN = float("nan")
_WORD = 0xFFFFFFFF


def number(bits: int) -> float:
    """Return the float behind f32 bits."""
    return float(np.uint32(bits).view(np.float32))


def same(function: Function) -> Build:
    """An operator without attributes."""
    return lambda node, device: function


def seen(x: Tensor, offset: int, shape: Sequence[int], strides: Sequence[int]) -> Tensor:
    """A C-ordered tensor through a view without negative strides."""
    x = x.contiguous()
    return torch.as_strided(x, tuple(shape), tuple(strides), int(x.storage_offset()) + offset)


def known_places(index: Tensor, bound: int) -> tuple[Tensor, Tensor]:
    """Return the mask of in-bounds indices, and indices that are all in bounds."""
    known = (index >= 0) & (index < bound)
    return known, torch.where(known, index, 0).long()


def truncate(x: Tensor) -> Tensor:
    """float to int32: saturated, NaN to 0."""
    return x.double().nan_to_num(0.0).clamp(-(2.0**31), 2.0**31 - 1).to(torch.int32)


def _cast(node: Application, device: str) -> Function:
    target = DTYPE_CODES[node.attributes[0]]
    return truncate if node.inputs[0].dtype == "f32" else lambda x: x.to(TORCH_DTYPES[target])


def _reshape(node: Application, device: str) -> Function:
    return lambda x: x.reshape(node.attributes)


def _broadcast_to(node: Application, device: str) -> Function:
    return lambda x: x.expand(node.attributes)


def _strided(node: Application, device: str) -> Function:
    """PyTorch has no negative strides: such an axis is read from its other end, then flipped."""
    shape, strides = node.outputs[0].shape, node.attributes[1 + len(node.outputs[0].shape) :]
    flipped = [axis for axis, stride in enumerate(strides) if stride < 0]
    offset = node.attributes[0] + sum((shape[axis] - 1) * strides[axis] for axis in flipped)
    return lambda x: seen(x, offset, shape, [abs(stride) for stride in strides]).flip(flipped)


def _pad(node: Application, device: str) -> Function:
    bits, output = node.attributes[0], node.outputs[0]
    filling = number(bits) if output.dtype == "f32" else (bits ^ 1 << 31) - (1 << 31)
    places = tuple(
        slice(before, before + (size - 1) * (between + 1) + 1, between + 1)
        for before, between, size in zip(
            node.attributes[1::3], node.attributes[3::3], node.inputs[0].shape, strict=True
        )
    )

    def function(x: Tensor) -> Tensor:
        result = x.new_full(output.shape, filling)
        result[places] = x
        return result

    return function


def _concat(node: Application, device: str) -> Function:
    return lambda *parts: torch.cat(parts, node.attributes[0])


def _take_rows(table: Tensor, index: Tensor, half: torch.dtype | None = None) -> Tensor:
    known, place = known_places(index, len(table))
    return torch.where(known[..., None], _widen(table[place], half) if half else table[place], NAN)


def _widen(stored: Tensor, half: torch.dtype) -> Tensor:
    return stored.contiguous().view(half).squeeze(-1).float()


def _scatter_rows(node: Application, device: str) -> Function:
    rows, columns = node.outputs[0].shape

    def function(grad: Tensor, index: Tensor) -> Tensor:
        known, place = known_places(index.reshape(-1), rows)
        given = torch.where(known[:, None], grad.reshape(-1, columns), 0.0)
        return grad.new_zeros((rows, columns)).index_add_(0, place, given)

    return function


def _max_pool(node: Application, device: str) -> Function:
    """Padded here, since PyTorch bounds the padding of its own pools."""
    outputs, taps, stride, before, apart = (node.attributes[first : first + 2] for first in range(0, 10, 2))
    size, sides = node.inputs[0].shape[2:], []
    for axis in (1, 0):
        reach = (outputs[axis] - 1) * stride[axis] + (taps[axis] - 1) * apart[axis] + 1
        sides += [before[axis], reach - before[axis] - size[axis]]
    wide = size[1] + sides[0] + sides[1]

    def function(x: Tensor) -> tuple[Tensor, Tensor]:
        padded = functional.pad(x, sides, value=-math.inf)
        largest, place = functional.max_pool2d(padded, taps, stride, 0, apart, return_indices=True)
        row, column = place // wide - before[0], place % wide - before[1]
        return largest, (row * size[1] + column).to(torch.int32)

    return function


def _max_pool_backward(node: Application, device: str) -> Function:
    """Build max pooling's gradient. An index outside its window, which `_max_pool` never returns, gets none."""
    outputs, taps, stride, before, apart = (node.attributes[first : first + 2] for first in range(0, 10, 2))
    shape = node.outputs[0].shape
    starts = [
        torch.arange(outputs[axis], dtype=torch.int32, device=device) * stride[axis] - before[axis] for axis in (0, 1)
    ]
    top, left = starts[0][:, None], starts[1]
    reach = [(taps[axis] - 1) * apart[axis] for axis in (0, 1)]

    def function(grad: Tensor, place: Tensor) -> Tensor:
        known, index = known_places(place, shape[2] * shape[3])
        row, column = place // shape[3] - top, place % shape[3] - left
        known = known & (row >= 0) & (row <= reach[0]) & (column >= 0) & (column <= reach[1])
        given = torch.where(known, grad, 0.0).reshape(*shape[:2], -1)
        return grad.new_zeros((*shape[:2], shape[2] * shape[3])).scatter_add_(2, index.flatten(2), given).view(shape)

    return function


# -- Made of nothing, or of chance -------------------------------------------------------------------------------------


def _fill(node: Application, device: str) -> Function:
    return lambda: torch.full(node.attributes[1:], number(node.attributes[0]), device=device)


def _iota(node: Application, device: str) -> Function:
    start, step, count = node.attributes
    return lambda: (start + step * torch.arange(count, device=device)).to(torch.int32)


def _random_words(count: int, stream: int, step: int, key: Tensor) -> Tensor:
    """Element e has word e mod 4 of counter (e div 4, stream, step): the numbers of ``solvent.runtime.vm.philox``.

    A product of two words wraps to a negative int64 with the right bits.
    """
    group = torch.arange(-(-count // 4), device=key.device)
    a, b, c, d = group & _WORD, group >> 32, torch.full_like(group, stream), torch.full_like(group, step & _WORD)
    for turn in range(ROUNDS):
        p, q = a * MULTIPLIERS[0], c * MULTIPLIERS[1]
        k0, k1 = ((key[half] + turn * WEYL[half]) & _WORD for half in range(2))
        a, b, c, d = (q >> 32 & _WORD) ^ b ^ k0, q & _WORD, (p >> 32 & _WORD) ^ d ^ k1, p & _WORD
    return torch.stack((a, b, c, d), 1).reshape(-1)[:count]


def uniform(node: Application, step: int, key: Tensor) -> Tensor:
    """Build the uniform random operator, the only one that depends on the step."""
    stream, low, high = node.attributes[:3]
    words = _random_words(node.outputs[0].elements, stream, step, key)
    fraction = (words >> 8).float() * 2.0**-24
    return (fraction * (number(high) - number(low)) + number(low)).view(node.outputs[0].shape)


def _dither(node: Application, device: str) -> Function:
    (stream, kept), count = node.attributes, node.outputs[0].elements
    mask = (1 << MANTISSA_BITS - kept) - 1

    def function(x: Tensor, key: Tensor) -> Tensor:
        words = (_random_words(count, stream, 0, key) & mask).to(torch.int32).view(x.shape)
        rounded = (x.contiguous().view(torch.int32) + words & ~mask).view(torch.float32)
        return torch.where(x.isfinite(), rounded, x)

    return function


OPERATORS: dict[str, Build] = {
    "transpose": same(torch.t),
    "take_rows": same(_take_rows),
    "take_rows_bf16": same(partial(_take_rows, half=torch.bfloat16)),
    "take_rows_f16": same(partial(_take_rows, half=torch.float16)),
    "widen_bf16": same(partial(_widen, half=torch.bfloat16)),
    "widen_f16": same(partial(_widen, half=torch.float16)),
    "reshape": _reshape,
    "broadcast_to": _broadcast_to,
    "cast": _cast,
    "strided": _strided,
    "pad": _pad,
    "concat": _concat,
    "scatter_rows": _scatter_rows,
    "max_pool": _max_pool,
    "max_pool_backward": _max_pool_backward,
    "fill": _fill,
    "iota": _iota,
    "dither": _dither,
}
