"""``QUICK_GELU = True``: use the GELU and its derivative from `solvent.runtime.vm.quick_gelu`.

They take half the time and gas, and need runtime version 2. They are opt-in, so that by default a task runs on every
network and worker, and a task file keeps compiling to the same programs.
"""

from __future__ import annotations

from dataclasses import replace

from solvent.ml.capture.trace.standard_step import CapturedTask
from solvent.runtime import codec
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operators_map import CODES, decode_line
from solvent.runtime.vm.program import Node, Program
from solvent.runtime.vm.types import TensorType

QUICK = {Opcode.GELU_F32: Opcode.QUICK_GELU_F32, Opcode.GELU_SLOPE_F32: Opcode.QUICK_GELU_SLOPE_F32}


def with_quick_gelu(task: CapturedTask) -> CapturedTask:
    """Return the task with quick GELU in training and evaluation. A task without GELU is unchanged."""
    return replace(task, train=_quick_program(task.train), evaluation=_quick_program(task.evaluation))


def _quick_program(program: Program) -> Program:
    types = check_program(program).values
    nodes = (
        _quick_line(node, tuple(types[value] for value in node.inputs)) if node.op == "map" else node
        for node in program.nodes
    )
    return codec.replace(program, nodes=tuple(nodes))


def _quick_line(node: Node, inputs: tuple[TensorType, ...]) -> Node:
    steps = decode_line(node.attributes, inputs).steps
    line = [number for opcode, slots in steps for number in (CODES.index(QUICK.get(opcode, opcode)), *slots)]
    return codec.replace(node, attributes=(*node.attributes[: -len(line)], *line))
