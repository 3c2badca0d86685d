"""The ``map`` operator: a fused straight line of element-wise operations as one node.

Attributes: the number of constants and their f32 bits, the number of outputs and their slots, then the line: for each
operation its code (an index into `CODES`) and the slots it reads. Slots number the inputs, then the constants, then
the operations' results. Inputs are broadcast against each other; every output has the broadcast shape.

So GELU's backward pass, a loss, or a whole update of Adam is one node: one pass over memory, and a few dozen bytes of
program.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.instructions import Instruction, Recipe, Register, Source, straight
from solvent.runtime.vm.opcodes import OPCODES, Opcode
from solvent.runtime.vm.operator_base import (
    Application,
    Feature,
    Operator,
    broadcast_element,
    broadcast_shape,
    example,
    require,
    require_bits,
    require_range,
)
from solvent.runtime.vm.types import Kind, TensorType, f32

Types = tuple[TensorType, ...]

CODES = tuple(
    opcode
    for opcode in Opcode
    if opcode >= Opcode.ADD_F32 and Kind.U32 not in (opcode.operation.result, *(opcode.operation.sources or ()))
)
"""Operations of a line, by code: the last part of the list of opcodes."""
MAX_INPUTS = 8
MAX_OUTPUTS = 4
MAX_CELLS = 30
"""The most constants and operations together, since each has a register."""
_OPERATIONS = tuple((opcode, opcode.operation.sources or (), opcode.operation.result) for opcode in CODES)
"""Each operation by code: its opcode, the kinds that it reads and the one that it gives."""
_FEATURES = tuple(
    (Feature(opcode.operation.since, opcode.name.lower()), 1 + len(opcode.operation.sources or ())) for opcode in CODES
)
"""Each operation by code: its feature, and the number of attributes that encode it."""
_DTYPE_OF = {Kind.F32: "f32", Kind.I32: "i32"}


class Line(NamedTuple):
    """A decoded line. ``kinds`` has one entry per slot; ``steps`` are (opcode, slots read)."""

    constants: tuple[int, ...]
    outputs: tuple[int, ...]
    steps: tuple[tuple[Opcode, tuple[int, ...]], ...]
    kinds: tuple[Kind, ...]

    def needed(self, inputs: int, output: int) -> list[int]:
        """Return the steps that an output needs, in order."""
        first = inputs + len(self.constants)
        wanted = {self.outputs[output]}
        found = []
        for step in range(len(self.steps) - 1, -1, -1):
            if first + step in wanted:
                wanted.update(self.steps[step][1])
                found.append(step)
        return found[::-1]


@lru_cache(maxsize=16)
def decode_line(attributes: tuple[int, ...], inputs: Types) -> Line:
    """Return the line behind a node's attributes. Raises `ProgramError` naming what is malformed."""
    cursor = _Cursor(attributes)
    constants = cursor.take(cursor.count("constants", 0, MAX_CELLS))
    outputs = cursor.take(cursor.count("outputs", 1, MAX_OUTPUTS))
    for bits in constants:
        require_bits(bits)
    kinds = [Kind.F32 if tensor.dtype == "f32" else Kind.I32 for tensor in inputs] + [Kind.F32] * len(constants)
    first = len(kinds)
    steps = []
    at = cursor.at
    while at < len(attributes):
        if not 0 <= attributes[at] < len(CODES):
            raise ProgramError(f"code {attributes[at]} is outside 0..{len(CODES) - 1}")
        opcode, sources, result = _OPERATIONS[attributes[at]]
        slots = attributes[at + 1 : at + 1 + len(sources)]
        if len(slots) != len(sources):
            raise ProgramError("the attributes end too early")
        at += 1 + len(sources)
        for slot, kind in zip(slots, sources, strict=True):
            if not 0 <= slot < len(kinds):
                raise ProgramError(f"slot {slot} is outside 0..{len(kinds) - 1}")
            if kinds[slot] is not kind:
                raise ProgramError(f"{opcode.name} reads {kinds[slot].name} in slot {slot}, not {kind.name}")
        steps.append((opcode, slots))
        kinds.append(result)
        if len(steps) + len(constants) > MAX_CELLS:
            raise ProgramError(f"more than {MAX_CELLS} constants and operations")
    for slot in outputs:
        require_range("output slot", slot, first, len(kinds) - 1)
    return Line(constants, outputs, tuple(steps), tuple(kinds))


class _Cursor:
    """Mutable: a position in a list of attributes."""

    def __init__(self, attributes: tuple[int, ...]) -> None:
        self.attributes = attributes
        self.at = 0

    def take(self, count: int) -> tuple[int, ...]:
        taken = self.attributes[self.at : self.at + count]
        if len(taken) != count:
            raise ProgramError("the attributes end too early")
        self.at += count
        return taken

    def count(self, what: str, low: int, high: int) -> int:
        (number,) = self.take(1)
        if not low <= number <= high:
            raise ProgramError(f"{what} {number} is outside {low}..{high}")
        return number


def _map_shapes(attributes: tuple[int, ...], inputs: Types) -> Types:
    require_range("number of inputs", len(inputs), 1, MAX_INPUTS)
    shape: tuple[int, ...] = ()
    for number, tensor in enumerate(inputs):
        require(tensor.dtype in ("f32", "i32"), f"input {number} must be f32 or i32, not {tensor}")
        shape = broadcast_shape(shape, tensor.shape)
    line = decode_line(attributes, inputs)
    return tuple(TensorType(_DTYPE_OF[line.kinds[slot]], shape) for slot in line.outputs)


def _map_recipe(node: Application, output: int, element: int) -> Recipe:
    line = decode_line(node.attributes, node.inputs)
    inputs = len(node.inputs)
    shape = node.outputs[output].shape
    sources: dict[int, Source] = {
        number: node.load(number, broadcast_element(element, shape, tensor.shape))
        for number, tensor in enumerate(node.inputs)
    }
    sources |= {slot: Register(1 + slot - inputs) for slot in range(inputs, len(line.kinds))}
    needed = line.needed(inputs, output)
    instructions = []
    for step in needed:
        opcode, slots = line.steps[step]
        destination = 0 if step == needed[-1] else 1 + len(line.constants) + step
        instructions.append(Instruction(opcode, destination, tuple(sources[slot] for slot in slots)))
    return straight(instructions, {1 + number: f32(bits) for number, bits in enumerate(line.constants)})


def _map_price(node: Application, output: int) -> int:
    line = decode_line(node.attributes, node.inputs)
    gas = sum(OPCODES[line.steps[step][0]].gas for step in line.needed(len(node.inputs), output))
    return node.outputs[output].elements * gas


def _map_features(attributes: tuple[int, ...]) -> Iterator[Feature]:
    at = 1 + attributes[0]
    at += 1 + attributes[at]
    while at < len(attributes):
        feature, width = _FEATURES[attributes[at]]
        yield feature
        at += width


_TWICE_PLUS = (1, 0x40000000, 2, 3, 4, 0, 0, 2, 2, 3, 1)
"""x + 2 and (x + 2) y."""
OPERATORS = (
    Operator(
        "map",
        _map_shapes,
        _map_recipe,
        example("f32[3, 5]", "f32[5]", attributes=_TWICE_PLUS),
        price=_map_price,
        features=_map_features,
    ),
)
