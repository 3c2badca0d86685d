"""Reference execution of an operator: interprets the recipe of every output element.

It is slow but always available. The NumPy backend falls back to it, and the self-test checks kernels against it.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.instructions import Address
from solvent.runtime.vm.interpreter import element_bits, evaluate
from solvent.runtime.vm.operators import OPERATORS, Application
from solvent.runtime.vm.program import Input, Named, Node, Program
from solvent.runtime.vm.types import TensorType, read_element, write_element


def compute_outputs(op: str, node: Application, inputs: Sequence[memoryview]) -> list[bytes]:
    """Little-endian bytes of every output. An input may be longer than its tensor."""
    values: dict[int, memoryview] = dict(zip(node.input_values, inputs, strict=True))
    dtypes = {value: tensor.dtype for value, tensor in zip(node.input_values, node.inputs, strict=True)}

    def load(address: Address) -> int:
        return read_element(values[address.tensor], dtypes[address.tensor], address.element)

    outputs = []
    for number, kind in enumerate(node.outputs):
        registers = (evaluate(OPERATORS[op].recipe(node, number, e), load) for e in range(kind.elements))
        outputs.append(
            b"".join(write_element(element_bits(register, kind.dtype), kind.dtype) for register in registers)
        )
        values[node.first_output + number] = memoryview(outputs[-1])
        dtypes[node.first_output + number] = kind.dtype
    return outputs


def apply_once(op: str, attributes: tuple[int, ...], inputs: Sequence[TensorType], key: bool = False) -> CheckedProgram:
    """Build a program of one node. Raises `ProgramError` if the operator does not accept the inputs.

    It reads the state tensors t0, t1, ... and then the ``key``. Its first output is the metric ``out``.
    """
    sources = [Input(kind="state", name=f"t{n}", dtype=kind.dtype, shape=kind.shape) for n, kind in enumerate(inputs)]
    if key:
        sources.append(Input(kind="key", name="key", dtype="u32", shape=(2,)))
    node = Node(op=op, attributes=attributes, inputs=tuple(range(len(sources))))
    metrics = (Named(name="out", value=len(sources)),)
    return check_program(Program(version=1, inputs=tuple(sources), nodes=(node,), state=(), metrics=metrics))
