"""Widening operators: read bfloat16 and float16 weights as float32, which is exact.

No dtype has two bytes, and all runtime versions share the list of dtypes. So a half-precision tensor of shape [...] is
``u8[..., 2]``: the little-endian bytes of each number. Every NaN widens to the canonical one.
"""

from __future__ import annotations

from functools import partial

from solvent.runtime.vm.instructions import Address, Instruction, LoadAt, Recipe, Register, straight
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operator_base import Application, Operator, example, require, require_arity, require_rank
from solvent.runtime.vm.types import CANONICAL_NAN_F32, TensorType, f32, i32

Types = tuple[TensorType, ...]
HALF_FORMATS = {"bf16": Opcode.BF16_TO_F32, "f16": Opcode.F16_TO_F32}
"""The suffix of each format's operators, and the operation that widens one of its numbers."""
WIDENING_SINCE = Opcode.BF16_TO_F32.operation.since


def _require_pairs(tensor: TensorType) -> None:
    require(tensor.shape[-1:] == (2,), f"needs a last dimension of 2 bytes, not {tensor}")


def _widen_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    """x[..., 2] gives [...]."""
    require_arity(attributes, inputs, 0, ("u8",))
    _require_pairs(inputs[0])
    return (TensorType("f32", inputs[0].shape[:-1]),)


def _widen_recipe(opcode: Opcode, node: Application, output: int, element: int) -> Recipe:
    return straight([Instruction(opcode, 0, (node.load(0, 2 * element), node.load(0, 2 * element + 1)))])


def _take_rows_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    """table[V, D, 2] and index[...] give [..., D]; an index outside the table reads NaN, as in ``take_rows``."""
    require_arity(attributes, inputs, 0, ("u8", "i32"))
    require_rank(inputs[0], 3)
    _require_pairs(inputs[0])
    return (TensorType("f32", (*inputs[1].shape, inputs[0].shape[1])),)


def _take_rows_recipe(opcode: Opcode, node: Application, output: int, element: int) -> Recipe:
    rows, columns, _ = node.inputs[0].shape
    place, column = divmod(element, columns)
    low, high = (
        LoadAt(Address("value", node.input_values[0], 2 * column + byte), "u8", 2 * columns, register=1, bound=rows)
        for byte in (0, 1)
    )
    index = Register(1)
    nan = Register(2)
    zero = Register(3)
    last = Register(4)
    return straight(
        [
            Instruction(Opcode.MOVE, 1, (node.load(1, place),)),
            Instruction(opcode, 0, (low, high)),
            Instruction(Opcode.LESS_I32, 5, (index, zero)),
            Instruction(Opcode.SELECT_F32, 0, (Register(5), nan, Register(0))),
            Instruction(Opcode.LESS_I32, 5, (last, index)),
            Instruction(Opcode.SELECT_F32, 0, (Register(5), nan, Register(0))),
        ],
        {2: f32(CANONICAL_NAN_F32), 3: i32(0), 4: i32(min(rows, 1 << 31) - 1)},
    )


OPERATORS = tuple(
    Operator(f"{name}_{suffix}", shapes, partial(recipe, opcode), given, since=WIDENING_SINCE)
    for name, shapes, recipe, given in (
        ("widen", _widen_shapes, _widen_recipe, example("u8[3, 5, 2]")),
        ("take_rows", _take_rows_shapes, _take_rows_recipe, example("u8[3, 5, 2]", "i32[4]")),
    )
    for suffix, opcode in HALF_FORMATS.items()
)
