"""Block-scaled int8 quantization and matmul in NumPy (`solvent.runtime.vm.operators_int8`)."""

from __future__ import annotations

import numpy as np

from solvent.ml.exact.backend import Array, Instruction
from solvent.ml.exact.numpy.functions import canonical, f32, f64
from solvent.ml.exact.numpy.sums import Inputs, Operator, Outputs, fused_sum, scalar
from solvent.runtime.vm.operators_int8 import (
    GROUP,
    NORM,
    PANEL,
    ROTATION,
    SIGNS,
    SMALLEST_SCALE,
    TO_SCALE,
    WORD,
    list_packed_types,
)


def _rotate(x: Array) -> Array:
    """Rotate each run of `ROTATION` floats."""
    rotated = x.reshape(-1, ROTATION) * np.array(SIGNS, f32)
    for power in range(ROTATION.bit_length() - 1):
        pairs = rotated.reshape(-1, 2, 1 << power)
        rotated = np.stack((pairs[:, 0] + pairs[:, 1], pairs[:, 0] - pairs[:, 1]), axis=1)
    return rotated.reshape(x.shape)


def quantize_int8(instruction: Instruction, inputs: Inputs, step: int) -> Outputs:
    rows, inner = instruction.sizes
    (panels, groups, _), (_, words, _, _) = (kind.shape for kind in list_packed_types(rows, inner))
    padded = np.zeros((panels * PANEL, groups * GROUP), f32)
    padded[:rows, :inner] = inputs.table(0, inner, rows).T if instruction.scalars[0] else inputs.table(0, rows, inner)
    rotated = _rotate(padded).reshape(panels, PANEL, groups, GROUP)
    scales = np.abs(rotated).max(axis=3) * scalar(TO_SCALE)
    scales = canonical(np.where(scales < scalar(SMALLEST_SCALE), f32(0), scales))
    scaled = rotated * np.where(scales > 0, scalar(NORM) / scales, f32(0))[..., None]
    numbers = np.rint(np.where(np.isnan(scaled), f32(0), scaled)).astype(np.int8)
    return scales.transpose(0, 2, 1), numbers.reshape(panels, PANEL, -1, WORD)[:, :, :words].transpose(0, 2, 1, 3)


def _unpack(inputs: Inputs, first: int, rows: int, inner: int) -> tuple[Array, Array]:
    """Return an operand's scales as [rows, groups], and its integers as floats [rows, inner]."""
    scale_type, byte_type = list_packed_types(rows, inner)
    scales = inputs.table(first, *scale_type.shape).transpose(0, 2, 1).reshape(-1, scale_type.shape[1])
    numbers = inputs.flat(first + 1, np.int8, byte_type.elements).reshape(byte_type.shape).transpose(0, 2, 1, 3)
    return scales[:rows], numbers.reshape(-1, inner)[:rows].astype(f32)


def matmul_int8(instruction: Instruction, inputs: Inputs, step: int) -> Outputs:
    """A group's dot products are exact in float32 in any order, so BLAS may compute them. Adding 0 turns -0 into +0."""
    rows, columns, inner = instruction.sizes
    (a_scales, a), (b_scales, b) = _unpack(inputs, 0, rows, inner), _unpack(inputs, 2, columns, inner)
    total = np.zeros((rows, columns), f64)
    for group, start in enumerate(range(0, inner, GROUP)):
        dots = a[:, start : start + GROUP] @ b[:, start : start + GROUP].T + f32(0)
        total = fused_sum(dots.astype(f64) * (a_scales[:, group, None] * b_scales[:, group]), total)
    return (canonical(total.astype(f32)),)


OPERATORS: dict[str, Operator] = {"quantize_int8": quantize_int8, "matmul_int8": matmul_int8}
