"""Operators that move, convert or create elements: views, casts, constants and random numbers."""

from __future__ import annotations

from solvent.runtime.commitments import element_count
from solvent.runtime.vm.instructions import Instruction, Recipe, Register, straight
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operator_base import (
    Application,
    Operator,
    broadcast_element,
    broadcast_shape,
    example,
    require,
    require_bits,
    require_dtypes,
    require_range,
    require_rank,
    require_shape,
)
from solvent.runtime.vm.philox import element_counter
from solvent.runtime.vm.types import Scalar, TensorType, f32, u32

Types = tuple[TensorType, ...]
DTYPE_CODES = ("f32", "i32", "u8", "u32")
"""The ``cast`` operator's attribute indexes this."""
_CASTS = {
    ("u8", "f32"): Opcode.U32_TO_F32,
    ("i32", "f32"): Opcode.I32_TO_F32,
    ("u32", "f32"): Opcode.U32_TO_F32,
    ("f32", "i32"): Opcode.F32_TO_I32,
    ("u8", "i32"): Opcode.U32_TO_I32,
}
MANTISSA_BITS = 23
_TWO_TO_THE_MINUS_24 = 0x33800000


def _move(node: Application, element: int) -> Recipe:
    """Copy an element of input 0; an f32 NaN becomes canonical."""
    opcode = Opcode.CANONICAL_F32 if node.inputs[0].dtype == "f32" else Opcode.MOVE
    return straight([Instruction(opcode, 0, (node.load(0, element),))])


def _one_input(inputs: Types) -> TensorType:
    require(len(inputs) == 1, f"takes 1 input, not {len(inputs)}")
    return inputs[0]


def _reshape_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    source = _one_input(inputs)
    require_shape(attributes)
    require(element_count(attributes) == source.elements, f"{source} does not reshape to {attributes}")
    return (TensorType(source.dtype, attributes),)


def _reshape_recipe(node: Application, output: int, element: int) -> Recipe:
    return _move(node, element)


def _transpose_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    source = _one_input(inputs)
    require(not attributes, f"takes 0 attributes, not {len(attributes)}")
    require_rank(source, 2)
    return (TensorType(source.dtype, source.shape[::-1]),)


def _transpose_recipe(node: Application, output: int, element: int) -> Recipe:
    rows, columns = node.inputs[0].shape
    column, row = divmod(element, rows)
    return _move(node, row * columns + column)


def _broadcast_to_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    source = _one_input(inputs)
    require_shape(attributes)
    require(broadcast_shape(source.shape, attributes) == attributes, f"{source} does not broadcast to {attributes}")
    return (TensorType(source.dtype, attributes),)


def _broadcast_to_recipe(node: Application, output: int, element: int) -> Recipe:
    return _move(node, broadcast_element(element, node.outputs[0].shape, node.inputs[0].shape))


def _cast_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    source = _one_input(inputs)
    require(len(attributes) == 1 and 0 <= attributes[0] < len(DTYPE_CODES), "takes one dtype code, 0 to 3")
    target = DTYPE_CODES[attributes[0]]
    require((source.dtype, target) in _CASTS, f"no cast from {source.dtype} to {target}")
    return (TensorType(target, source.shape),)


def _cast_recipe(node: Application, output: int, element: int) -> Recipe:
    opcode = _CASTS[node.inputs[0].dtype, node.outputs[0].dtype]
    return straight([Instruction(opcode, 0, (node.load(0, element),))])


def _fill_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    require(not inputs and len(attributes) >= 1, "takes no inputs, and f32 bits before its shape")
    require_bits(attributes[0])
    require_shape(attributes[1:])
    return (TensorType("f32", attributes[1:]),)


def _fill_recipe(node: Application, output: int, element: int) -> Recipe:
    return straight([Instruction(Opcode.CANONICAL_F32, 0, (Register(1),))], {1: f32(node.attributes[0])})


# -- Random numbers: an element's word follows from the key, the stream's number, the element and the step ----------


def _require_stream(key: TensorType, stream: int) -> None:
    require(key.shape == (2,), f"needs a Philox key u32[2], not {key}")
    require_range("stream", stream, 0, (1 << 32) - 1)


def _random_word(node: Application, key: int, element: int, step: int) -> tuple[Instruction, dict[int, Scalar]]:
    """What leaves an element's random word in register 10, and the constants in registers 1 to 5 that it takes. Input
    ``key`` is the Philox key, the first attribute the stream."""
    counter = element_counter(element, node.attributes[0], step)
    constants = {1 + place: u32(word) for place, word in enumerate((*counter, element & 3))}
    *words, chosen = (Register(number) for number in constants)
    return Instruction(Opcode.PHILOX, 10, (*words, node.load(key, 0), node.load(key, 1), chosen)), constants


def _uniform_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    """A key, with the stream, f32 bits of low and high, and a shape."""
    require_dtypes(inputs, ("u32",))
    require(len(attributes) >= 3, "takes a stream, and low and high f32 bits, before its shape")
    _require_stream(inputs[0], attributes[0])
    require_bits(attributes[1])
    require_bits(attributes[2])
    require_shape(attributes[3:])
    return (TensorType("f32", attributes[3:]),)


def _uniform_recipe(node: Application, output: int, element: int) -> Recipe:
    """low + u * (high - low), u being the top 24 bits of the element's random word as a fraction of 2^24."""
    low, high = node.attributes[1:3]
    random_word, constants = _random_word(node, 0, element, node.step)
    constants |= {6: u32(8), 7: f32(_TWO_TO_THE_MINUS_24), 8: f32(low), 9: f32(high)}
    return straight(
        [
            random_word,
            Instruction(Opcode.SHIFT_RIGHT_U32, 10, (Register(10), Register(6))),
            Instruction(Opcode.U32_TO_F32, 0, (Register(10),)),
            Instruction(Opcode.MUL_F32, 0, (Register(0), Register(7))),
            Instruction(Opcode.SUB_F32, 11, (Register(9), Register(8))),
            Instruction(Opcode.MUL_F32, 0, (Register(0), Register(11))),
            Instruction(Opcode.ADD_F32, 0, (Register(8), Register(0))),
        ],
        constants,
    )


def _dither_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    """x and a key, with the stream and the number of mantissa bits to keep, give x with stochastic rounding."""
    require_dtypes(inputs, ("f32", "u32"))
    require(len(attributes) == 2, f"takes a stream and the bits to keep, not {len(attributes)} attributes")
    _require_stream(inputs[1], attributes[0])
    require_range("mantissa bits to keep", attributes[1], 0, MANTISSA_BITS - 1)
    return (inputs[0],)


def _dither_recipe(node: Application, output: int, element: int) -> Recipe:
    """The word does not depend on the step: a weight that moves little is rounded alike in every step, as hardware does
    it, and its errors add up instead of cancelling."""
    random_word, constants = _random_word(node, 1, element, 0)
    mask = (1 << MANTISSA_BITS - node.attributes[1]) - 1
    rounded = Instruction(Opcode.DITHER_F32, 0, (node.load(0, element), Register(10), Register(6)))
    return straight([random_word, rounded], constants | {6: u32(mask)})


OPERATORS = (
    Operator("reshape", _reshape_shapes, _reshape_recipe, example("f32[3, 5]", attributes=(5, 3))),
    Operator("transpose", _transpose_shapes, _transpose_recipe, example("f32[3, 5]")),
    Operator("broadcast_to", _broadcast_to_shapes, _broadcast_to_recipe, example("f32[3, 5]", attributes=(2, 3, 5))),
    Operator("cast", _cast_shapes, _cast_recipe, example("f32[3, 5]", attributes=(1,))),
    Operator("fill", _fill_shapes, _fill_recipe, example(attributes=(0x7F800001, 3, 2))),
    Operator(
        "uniform", _uniform_shapes, _uniform_recipe, example("u32[2]", attributes=(1, 0xBF800000, 0x40000000, 3, 5))
    ),
    Operator("dither", _dither_shapes, _dither_recipe, example("f32[3, 5]", "u32[2]", attributes=(3, 7))),
)
