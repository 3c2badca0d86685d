"""A step's *setup*: the nodes that quantize frozen weights, whose results are the same in every step.

Workers run them once and keep the results. They remain nodes of each step, with their gas, and a dispute treats them as
any other.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.operators_int8 import QUANTIZE
from solvent.runtime.vm.operators_widening import HALF_FORMATS

SETUP_BYTES = 1 << 31
"""The most bytes of quantized weights that are kept. Further weights are quantized in each step."""
PREPARING = frozenset(("reshape", "transpose", "strided", "concat", *(f"widen_{suffix}" for suffix in HALF_FORMATS)))
"""The operators that may lie between a frozen weight and its quantization."""


class Setup(NamedTuple):
    """The part of a step that a worker runs only once."""

    nodes: list[int]
    """The indices of its nodes, in order."""
    kept: list[int]
    """Those of their outputs that the rest of the step reads."""


def find_setup(checked: CheckedProgram, read_only: Collection[int]) -> Setup:
    """Return the setup of a program that never writes the inputs ``read_only``."""
    program = checked.program
    if all(program.nodes[node].op != QUANTIZE for node in dict.fromkeys(checked.alike)):
        return Setup([], [])
    frozen = set(read_only)
    needed = set[int]()
    bytes_left = SETUP_BYTES
    for index, node in enumerate(program.nodes):
        if node.op in PREPARING and frozen.issuperset(node.inputs):
            frozen.update(checked.outputs(index))
        elif node.op == QUANTIZE and node.inputs[0] in frozen:
            bytes_left -= sum([checked.values[value].bytes for value in checked.outputs(index)])
            if bytes_left >= 0:
                needed.add(checked.node_starts[index])
    nodes = list[int]()
    read = {entry.value for entry in (*program.state, *program.metrics)}
    for index in reversed(range(len(program.nodes))):
        if checked.node_starts[index] in needed:
            nodes.append(index)
            needed.update(program.nodes[index].inputs)
        else:
            read.update(program.nodes[index].inputs)
    nodes.reverse()
    return Setup(nodes, [value for node in nodes for value in checked.outputs(node) if value in read])
