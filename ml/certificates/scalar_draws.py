"""Initial weights of one element, such as the bias of a single output, that a task file draws at random.

The compiler cannot tell such a draw from a constant, and writes its value into the init program. So a file that does
not seed PyTorch gives another init program each time, and `solvent verify --task` takes the certified values instead,
if the file can draw them.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping

from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import element_count
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.program import Node


def read_scalars(init: bytes) -> dict[str, Node]:
    """Return the nodes with which an init program sets tensors of one element, by their names in the state."""
    nodes = check_bytes(init).program.nodes
    return {name: nodes[index] for name, index in _locate_scalars(init).items()}


def with_scalars(init: bytes, scalars: Mapping[str, Node]) -> bytes:
    """Return an init program that gives these tensors of one element other values, and is otherwise the same."""
    program = check_bytes(init).program
    nodes = list(program.nodes)
    for name, index in _locate_scalars(init).items():
        if name in scalars:
            value_bits = scalars[name].attributes[0]
            shape = nodes[index].attributes[1:]
            nodes[index] = replace(nodes[index], attributes=(value_bits, *shape))
    return encode(replace(program, nodes=tuple(nodes)))


def read_value(scalar: Node) -> float:
    """Return the number that a node of `read_scalars` writes."""
    value: float = struct.unpack("<f", struct.pack("<I", scalar.attributes[0]))[0]
    return value


def _locate_scalars(init: bytes) -> dict[str, int]:
    checked = check_bytes(init)
    index_of_value = {
        checked.node_starts[index]: index
        for index, node in enumerate(checked.program.nodes)
        if node.op == "fill" and element_count(node.attributes[1:]) == 1
    }
    return {entry.name: index_of_value[entry.value] for entry in checked.program.state if entry.value in index_of_value}
