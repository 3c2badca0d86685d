"""Block-scaled int8 matmul: ``quantize_int8`` prepares each operand, and ``matmul_int8`` multiplies two of them.

An operand is R rows of K floats, where K is the contracted axis. Zeros pad K to a multiple of `ROTATION`, and R to P
panels of `PANEL` rows.

1. Each run of `ROTATION` floats is multiplied by `SIGNS` and rotated by a Walsh-Hadamard transform: butterflies at
   distances 1, 2, ..., 32, in that order. This spreads outliers and constant offsets, and cancels in the product.
2. Each `GROUP` rotated floats r share ``scale = max|r| * TO_SCALE``; a subnormal scale becomes 0. A byte is
   ``r * (NORM / scale)`` rounded to nearest even, or 0 if the scale is 0, infinite or NaN.
3. An element of the product starts at +0, and for each group in order ``sum = fma(dot, scale_a * scale_b, sum)``. The
   integer dot product is at most 2^21, so it is exact in any order and in float32. An infinity or NaN in an operand
   makes every element that reads its row NaN.

Scales are ``f32[P, groups, PANEL]``. Bytes are ``u8[P, K / 4, PANEL, 4]`` in two's complement: the packed layout that
VNNI, NEON, ``dp4a`` and ``mma`` read, so that no kernel needs another packing pass.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache

from solvent.runtime.vm.instructions import Instruction, Recipe, Register, Source, straight
from solvent.runtime.vm.opcodes import Opcode, Registers
from solvent.runtime.vm.operator_base import (
    MAX_DIMENSION,
    Application,
    Operator,
    example,
    require,
    require_arity,
    require_flag,
    require_range,
    require_rank,
)
from solvent.runtime.vm.types import ZERO, TensorType, f32, i32, u32

Types = tuple[TensorType, ...]
ROTATION = 64
GROUP = 128
PANEL = 16
WORD = 4
SIGNS = tuple(-1 if (i & i >> 1).bit_count() & 1 else 1 for i in range(ROTATION))
"""The Rudin-Shapiro sequence. Its transform is flat, so a constant run does not become one outlier."""
NORM = 0x3E000000
"""Bits of 1/8, which makes the rotation orthonormal."""
TO_SCALE = 0x3A810204
"""Bits of 1 / (8 * 127), rounded."""
SMALLEST_SCALE = 0x00800000
"""Bits of 2^-126."""
QUANTIZE = "quantize_int8"
MULTIPLY = "matmul_int8"
INT8_SINCE = Opcode.MULTIPLY_ADD_I8.operation.since

PRODUCT_GAS = 5, 8
"""The gas of one multiply-add, as a fraction. Like the next, it follows the kernels' time with AVX2 alone."""
QUANTIZE_GAS = 24
"""The gas of one quantized element."""

_SUM, _ROTATED, _ZERO, _FIRST, _SECOND, _FLAG = (Register(number) for number in (0, 1, 8, 9, 10, 11))
"""A rotation also uses the five registers after `_ROTATED`."""


def list_packed_types(rows: int, inner: int) -> Types:
    """Return the types of the scales and the bytes of an operand."""
    panels = -(-rows // PANEL)
    padded = -(-inner // ROTATION) * ROTATION
    scales = TensorType("f32", (panels, -(-padded // GROUP), PANEL))
    return scales, TensorType("u8", (panels, padded // WORD, PANEL, WORD))


# -- Quantization -----------------------------------------------------------------------------------------------------


def _quantize_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    """x[R, K] (or [K, R] with the flag) gives scales and bytes."""
    require_arity(attributes, inputs, 1, ("f32",))
    require_flag(attributes[0])
    require_rank(inputs[0], 2)
    return list_packed_types(*inputs[0].shape[:: -1 if attributes[0] else 1])


@lru_cache(ROTATION)
def _list_butterflies(place: int) -> tuple[tuple[Opcode, int, int], ...]:
    """Return the 63 additions behind one rotated float, as (opcode, register, first of two inputs or else -1).

    A sum is kept divided by the sign of its first term, which changes no rounding and saves the negations.
    """

    def add_up(start: int, size: int, register: int) -> list[tuple[Opcode, int, int]]:
        half = size // 2
        is_sum = (SIGNS[start] == SIGNS[start + half]) != bool(place & half)
        opcode = Opcode.ADD_F32 if is_sum else Opcode.SUB_F32
        if size == 2:
            return [(opcode, register, start)]
        return [*add_up(start, half, register), *add_up(start + half, half, register + 1), (opcode, register, -1)]

    return tuple(add_up(0, ROTATION, _ROTATED.number))


def _rotation(node: Application, row: int) -> Callable[[int, int], Instruction]:
    """Return the function of (k, i) that gives instruction i of the rotated float k of a row."""
    rows, inner = node.inputs[0].shape[:: -1 if node.attributes[0] else 1]

    def read(k: int) -> Source:
        if k >= inner:
            return _ZERO
        return node.load(0, k * rows + row if node.attributes[0] else row * inner + k)

    def instruction(k: int, i: int) -> Instruction:
        opcode, register, first = _list_butterflies(k % ROTATION)[i]
        if first < 0:
            return Instruction(opcode, register, (Register(register), Register(register + 1)))
        first += k - k % ROTATION
        return Instruction(opcode, register, (read(first), read(first + 1)))

    return instruction


_TO_SCALE = (
    Instruction(Opcode.MUL_F32, _SUM.number, (_SUM, _FIRST)),
    Instruction(Opcode.LESS_F32, _FLAG.number, (_SUM, _SECOND)),
    Instruction(Opcode.SELECT_F32, _SUM.number, (_FLAG, _ZERO, _SUM)),
)
_TO_MAXIMUM = (
    Instruction(Opcode.ABS_F32, _ROTATED.number, (_ROTATED,)),
    Instruction(Opcode.MAX_F32, _SUM.number, (_SUM, _ROTATED)),
)
_SCALE_CONSTANTS = Registers.of(
    {_SUM.number: ZERO, _ZERO.number: ZERO, _FIRST.number: f32(TO_SCALE), _SECOND.number: f32(SMALLEST_SCALE)}
)


def _scale_recipe(node: Application, element: int) -> Recipe:
    rest, lane = divmod(element, PANEL)
    panel, group = divmod(rest, node.outputs[0].shape[1])
    count = min(GROUP, node.outputs[1].shape[1] * WORD - group * GROUP)
    rotate = _rotation(node, panel * PANEL + lane)
    additions = ROTATION - 1
    size = additions + len(_TO_MAXIMUM)

    def instruction(i: int) -> Instruction:
        k, within = divmod(i, size)
        if k == count:
            return _TO_SCALE[within]
        return rotate(group * GROUP + k, within) if within < additions else _TO_MAXIMUM[within - additions]

    length = count * size + len(_TO_SCALE)
    return Recipe(_SCALE_CONSTANTS, length, length, instruction)


def _byte_recipe(node: Application, element: int) -> Recipe:
    rest, byte = divmod(element, WORD)
    rest, lane = divmod(rest, PANEL)
    panel, word = divmod(rest, node.outputs[1].shape[1])
    k = word * WORD + byte
    rotate = _rotation(node, panel * PANEL + lane)
    scale = node.load_output(0, (panel * node.outputs[0].shape[1] + k // GROUP) * PANEL + lane)
    return straight(
        [
            *(rotate(k, i) for i in range(ROTATION - 1)),
            Instruction(Opcode.MOVE, _SUM.number, (scale,)),
            Instruction(Opcode.LESS_F32, _FLAG.number, (_ZERO, _SUM)),
            Instruction(Opcode.DIV_F32, _SUM.number, (_FIRST, _SUM)),
            Instruction(Opcode.SELECT_F32, _SUM.number, (_FLAG, _SUM, _ZERO)),
            Instruction(Opcode.MUL_F32, _SUM.number, (_ROTATED, _SUM)),
            Instruction(Opcode.F32_TO_I8, _SUM.number, (_SUM,)),
        ],
        {_ZERO.number: ZERO, _FIRST.number: f32(NORM)},
    )


_PADDING = [
    straight([Instruction(Opcode.MOVE, _SUM.number, (_ZERO,))], {_ZERO.number: zero}) for zero in (ZERO, u32(0))
]
"""The recipes of the scales and the bytes of a row that only fills a panel."""


def _quantize_recipe(node: Application, output: int, element: int) -> Recipe:
    shape = node.outputs[output].shape
    panel = element // (node.outputs[output].elements // shape[0])
    lane = element // (WORD if output else 1) % PANEL
    if panel * PANEL + lane >= node.inputs[0].shape[node.attributes[0]]:
        return _PADDING[output]
    return _byte_recipe(node, element) if output else _scale_recipe(node, element)


def _quantize_price(node: Application, output: int) -> int:
    """Kernels share the butterflies among elements, so the price is far below the recipes'."""
    return node.outputs[output].elements * QUANTIZE_GAS


# -- Multiplication ---------------------------------------------------------------------------------------------------


def _matmul_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    """The scales and bytes of M rows and of N rows give [M, N]. Attributes: M and N."""
    require_arity(attributes, inputs, 2, ("f32", "u8", "f32", "u8"))
    require_rank(inputs[1], 4)
    for rows, given in zip(attributes, (inputs[:2], inputs[2:]), strict=True):
        require_range("number of rows", rows, 1, MAX_DIMENSION)
        wanted = list_packed_types(rows, inputs[1].shape[1] * WORD)
        require(given == wanted, f"{rows} rows need {wanted[0]} and {wanted[1]}, not {given[0]} and {given[1]}")
    return (TensorType("f32", attributes),)


_DOT = Register(1)
_NO_DOT = Register(2)
_MATMUL_CONSTANTS = Registers.of({_SUM.number: ZERO, _NO_DOT.number: i32(0)})
_PER_GROUP = 3
"""The float operations that follow a group's multiply-adds."""


def _matmul_recipe(node: Application, output: int, element: int) -> Recipe:
    _, groups, _ = node.inputs[0].shape
    _, words, _, _ = node.inputs[1].shape
    operands = [(2 * side, *divmod(row, PANEL)) for side, row in enumerate(divmod(element, node.attributes[1]))]

    def instruction(i: int) -> Instruction:
        group, within = divmod(i, GROUP + _PER_GROUP)
        beyond = within - min(GROUP, words * WORD - group * GROUP)
        if beyond < 0:
            word, byte = divmod(group * GROUP + within, WORD)
            a, b = (
                node.load(at + 1, ((panel * words + word) * PANEL + lane) * WORD + byte) for at, panel, lane in operands
            )
            return Instruction(Opcode.MULTIPLY_ADD_I8, _DOT.number, (a, b, _DOT if within else _NO_DOT))
        if beyond == 0:
            return Instruction(Opcode.I32_TO_F32, _DOT.number, (_DOT,))
        if beyond == 1:
            a, b = (node.load(at, (panel * groups + group) * PANEL + lane) for at, panel, lane in operands)
            return Instruction(Opcode.MUL_F32, _FIRST.number, (a, b))
        return Instruction(Opcode.FMA_F32, _SUM.number, (_DOT, _FIRST, _SUM))

    length = words * WORD + groups * _PER_GROUP
    return Recipe(_MATMUL_CONSTANTS, length, length, instruction)


def _price_product(left: TensorType, right: TensorType) -> int:
    """Return the gas of the product of two tensors of bytes. Kernels compute whole panels."""
    return left.elements * right.shape[0] * PANEL * PRODUCT_GAS[0] // PRODUCT_GAS[1]


def _matmul_price(node: Application, output: int) -> int:
    return _price_product(node.inputs[1], node.inputs[3])


def estimate_int8_gas(rows: int, columns: int, inner: int) -> int:
    """Return the gas of a matmul in int8, with the quantization of both operands."""
    left = list_packed_types(rows, inner)
    right = list_packed_types(columns, inner)
    return _price_product(left[1], right[1]) + QUANTIZE_GAS * sum([kind.elements for kind in (*left, *right)])


OPERATORS = (
    Operator(
        QUANTIZE,
        _quantize_shapes,
        _quantize_recipe,
        example("f32[5, 2]", attributes=(1,)),
        _quantize_price,
        since=INT8_SINCE,
    ),
    Operator(
        MULTIPLY,
        _matmul_shapes,
        _matmul_recipe,
        example("f32[1, 2, 16]", "u8[1, 48, 16, 4]", "f32[1, 2, 16]", "u8[1, 48, 16, 4]", attributes=(3, 2)),
        _matmul_price,
        since=INT8_SINCE,
    ),
)
