"""Run one instruction on arrays, with every instruction set and several numbers of threads."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np

from solvent.ml.exact.backend import DTYPES, Backend, Instruction, Placement
from solvent.ml.exact.instructions import build_instruction
from solvent.ml.exact.kernels import INSTRUCTION_SETS, CpuBackend
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.runtime.vm.types import TensorType
from tests.ml.exact import kernel_cases

MUCH_WORK = 10**9
"""An instruction's ``work`` that gets it all threads, and the most parts."""


def run_instruction(backend: Backend, instruction: Instruction, inputs: Sequence[np.ndarray], elements: int) -> bytes:
    """Return the outputs, of ``elements`` floats each. Values are numbered with the inputs first."""
    names = {dtype: name for name, dtype in DTYPES.items()}
    arrays = [*inputs, *(np.full(elements, -7, np.float32) for _ in instruction.outputs)]
    types = [TensorType(names[array.dtype], array.shape) for array in arrays]
    placement = Placement([], schedule=[instruction])
    placement.offset = [placement.extend(kind.bytes) for kind in types]
    machine = backend.open(placement, types)
    for value, array in enumerate(arrays):
        machine.write(value, array)
    machine.run(0, 1, 0)
    return b"".join(machine.read(value).tobytes() for value in instruction.outputs)


def each_cpu_backend(more_threads: Sequence[int]) -> Iterator[tuple[Backend, int]]:
    """Yield each instruction set with one thread, and with these numbers of threads."""
    # `solvent bench sanitize` replaces these backends, to record what they run.
    yield from ((backend, 1) for backend in kernel_cases.BACKENDS if not isinstance(backend, NumpyBackend))
    yield from ((CpuBackend(threads, name), threads) for name in INSTRUCTION_SETS for threads in more_threads)


def assert_same_as_numpy(op: str, attributes: tuple[int, ...], inputs: list[np.ndarray]) -> None:
    """Check an operator whose outputs are f32 of one size, on 1 to 7 threads."""
    checked = kernel_cases.one_operator(op, attributes, inputs)
    instruction = replace(build_instruction(checked, 0), work=MUCH_WORK)
    elements = checked.values[-1].elements
    expected = run_instruction(NumpyBackend(), instruction, inputs, elements)
    for backend, threads in each_cpu_backend(range(2, 8)):
        is_same = run_instruction(backend, instruction, inputs, elements) == expected
        assert is_same, (backend.name, threads)
