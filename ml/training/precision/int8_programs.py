"""Converting a float32 training program to one whose linear layers multiply in int8.

The operators are in `solvent.runtime.vm.operators_int8`. Weights, optimizer, attention and convolutions stay in
float32, and so does a matmul that int8 would not make cheaper.

The output layer is centered, which lowers its error: the mean of its input rows is multiplied in float32, and only the
rest in int8. ``solvent bench int8 --only variants`` measures what that and the rotation gain. The rotation is 64 wide
because 128 would pad widths such as 576. Groups have 128 floats because 64 would double the float operations.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import NamedTuple

from solvent.runtime.codec import replace
from solvent.runtime.vm.blocks import MATMULS, describe_matmul, find_blocked
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.operators_int8 import MULTIPLY, QUANTIZE, estimate_int8_gas
from solvent.runtime.vm.program import Named, Node, Program

MAX_GAS_SHARE = 0.85
"""A matmul is converted if that, with the quantization of both operands, takes at most this share of its gas."""
LARGEST_LOGITS = 1 << 27
"""An output layer with more logits in a step stays in float32, where the schedule never stores them."""


class LinearLayers(NamedTuple):
    """The matmul nodes of linear layers: those ``with_weights`` (forward and input gradient), and the ``gradients`` of
    the weights."""

    with_weights: list[int]
    gradients: list[int]


class Converted(NamedTuple):
    """An int8 program, and the number in it of each value of the float32 program."""

    program: Program
    number: dict[int, int]


def find_linear_layers(checked: CheckedProgram) -> LinearLayers:
    """Find the matmuls of a weight and an activation, and those that share that activation.

    A weight is what follows from the state alone. An optimizer's matmuls, and those of two activations, are neither.
    """
    nodes, updated = checked.program.nodes, {entry.value for entry in checked.program.state}
    varies = [source.kind in ("batch", "key", "noise") for source in checked.program.inputs]
    for index, node in enumerate(nodes):
        does = any(varies[value] for value in node.inputs)
        varies += [does and value not in updated for value in checked.outputs(index)]
    matmuls = [(index, node.inputs) for index, node in enumerate(nodes) if node.op == "matmul"]
    with_weights = [index for index, (a, b) in matmuls if varies[a] != varies[b]]
    activations = {value for index in with_weights for value in nodes[index].inputs if varies[value]}
    gradients = [index for index, (a, b) in matmuls if varies[a] and varies[b] and activations & {a, b}]
    return LinearLayers(with_weights, gradients)


def choose_matmuls(checked: CheckedProgram) -> dict[int, int]:
    """Return the nodes that int8 makes cheaper, each with the gas that it saves."""
    layers, blocked = find_linear_layers(checked), find_blocked(checked, LARGEST_LOGITS)
    return {
        node: checked.node_gas[node] - gas
        for node in (*layers.with_weights, *layers.gradients)
        if (gas := estimate_int8_gas(*describe_matmul(checked, node).sizes[2:]))
        <= MAX_GAS_SHARE * checked.node_gas[node]
        and blocked.isdisjoint((*checked.program.nodes[node].inputs, *checked.outputs(node)))
    }


def convert_program(checked: CheckedProgram) -> Converted:
    """Return the program with int8 matmuls; the same program if none would be cheaper."""
    program, chosen, last = checked.program, choose_matmuls(checked), set(_find_output_layers(checked))
    writer = _Writer(len(program.inputs))
    number = {value: value for value in range(writer.count)}
    for index, node in enumerate(program.nodes):
        outputs, inputs = checked.outputs(index), tuple([number[value] for value in node.inputs])
        if index in chosen:
            multiply = writer.multiply_centered if index in last and not node.attributes[0] else writer.multiply
            first = multiply(inputs, node.attributes, describe_matmul(checked, index).sizes[2:])
        else:
            first = writer.append(replace(node, inputs=inputs), len(outputs))
        number |= {value: new for new, value in enumerate(outputs, first)}
    state, metrics = (
        tuple(Named(entry.name, number[entry.value]) for entry in named) for named in (program.state, program.metrics)
    )
    return Converted(replace(program, nodes=tuple(writer.nodes), state=state, metrics=metrics), number)


def uses_int8(checked: CheckedProgram) -> bool:
    """Return whether a program has int8 operators."""
    return any(node.op == QUANTIZE for node in checked.program.nodes)


def estimate_saving(checked: CheckedProgram) -> float:
    """Return about the share of a float32 step's gas that int8 would save, without converting it."""
    return sum(choose_matmuls(checked).values()) / max(checked.gas, 1)


def _find_output_layers(checked: CheckedProgram) -> Iterator[int]:
    """Yield the matmuls whose results reach the loss through no other matmul."""
    wanted = {entry.value for entry in checked.program.metrics if entry.name == "loss"}
    for index, node in reversed([*enumerate(checked.program.nodes)]):
        if not wanted.isdisjoint(checked.outputs(index)):
            if node.op in MATMULS:
                yield index
            else:
                wanted.update(node.inputs)


class _Writer:
    """Mutable: the nodes so far, and the ``count`` of values. Each operand is quantized once for each orientation."""

    def __init__(self, inputs: int) -> None:
        self.nodes: list[Node] = []
        self.count = inputs
        self._quantized: dict[tuple[int, int], int] = {}

    def append(self, node: Node, outputs: int = 1) -> int:
        """Append a node, and return its first output."""
        self.nodes.append(node)
        self.count += outputs
        return self.count - outputs

    def multiply(self, operands: tuple[int, ...], transposed: tuple[int, ...], sizes: tuple[int, ...]) -> int:
        """Append what replaces a ``matmul`` with these flags and sizes (M, N, K), and return its result."""
        a, b = self._quantize(operands[0], transposed[0]), self._quantize(operands[1], 1 - transposed[1])
        return self.append(Node(MULTIPLY, sizes[:2], (a, a + 1, b, b + 1)))

    def multiply_centered(self, operands: tuple[int, ...], transposed: tuple[int, ...], sizes: tuple[int, ...]) -> int:
        """As `multiply`, but the mean row of the left operand is multiplied in float32, and only the rest in int8.

        A language model's last activations share large offsets, whose rounding would be noise in the logits.
        """
        (left, right), (rows, _, inner) = operands, sizes
        total = self.append(Node("reshape", (1, inner), (self.append(Node("col_sum", (), (left,))),)))
        count = self.append(Node("fill", struct.unpack("<I", struct.pack("<f", rows)), ()))
        mean = self.append(Node("div", (), (total, count)))
        offsets = self.append(Node("matmul", transposed, (mean, right)))
        rest = self.multiply((self.append(Node("sub", (), (left, mean))), right), transposed, sizes)
        return self.append(Node("add", (), (rest, offsets)))

    def _quantize(self, value: int, transposed: int) -> int:
        if (value, transposed) not in self._quantized:
            self._quantized[value, transposed] = self.append(Node(QUANTIZE, (transposed,), (value,)), 2)
        return self._quantized[value, transposed]
