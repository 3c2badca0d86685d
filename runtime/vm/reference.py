"""Reference executor: a whole step on the interpreter, which is slow, and which fast executors are tested against."""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.instructions import Address
from solvent.runtime.vm.interpreter import element_bits, evaluate
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.recipes import element_recipe
from solvent.runtime.vm.types import read_element, write_element


def evaluate_step(checked: CheckedProgram, job: Job, step: int, load: Callable[[Address], int]) -> list[bytes]:
    """Little-endian bytes of every value of the step at global number ``step``.

    ``load`` reads an element of the spaces "state", "data" and "scalars"; values of the step itself are kept here.
    """
    values: list[bytearray] = []

    def load_any(address: Address) -> int:
        if address.space != "value":
            return load(address)
        return read_element(values[address.tensor], checked.values[address.tensor].dtype, address.element)

    for value, (dtype, _) in enumerate(checked.values):
        data = bytearray()
        values.append(data)
        for element in range(checked.values[value].elements):
            registers = evaluate(element_recipe(checked, job, step, value, element), load_any)
            data += write_element(element_bits(registers, dtype), dtype)
    return [bytes(data) for data in values]


def load_from(
    state: list[bytes], state_dtypes: list[str], scalars: bytes, samples: Callable[[int], tuple[bytes, str]]
) -> Callable[[Address], int]:
    """Return a ``load`` over start-state tensors (sorted by name), the scalar table, and samples(leaf) -> (bytes,
    dtype)."""

    def load(address: Address) -> int:
        if address.space == "state":
            return read_element(state[address.tensor], state_dtypes[address.tensor], address.element)
        if address.space == "scalars":
            return read_element(scalars, "f32", address.element)
        data, dtype = samples(address.tensor)
        return read_element(data, dtype, address.element)

    return load
