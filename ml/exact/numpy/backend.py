"""The NumPy backend: the same bits without a compiler, about a hundred times slower.

It replaces ``solvent.ml.exact.kernels`` if the extension was not compiled (`solvent.ml.exact.devices`). It is also an
independent check: the self-test and the tests compare both with the definition. Each operator is a function in
another module of this package, or else is interpreted.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from solvent.ml.exact.backend import FpuModeError, Instruction, Placed, Placement
from solvent.ml.exact.definition import compute_outputs
from solvent.ml.exact.host_memory import HostBlock, HostMemory
from solvent.ml.exact.numpy import int8, moves, sums
from solvent.runtime.vm.types import TensorType

OPERATORS = {**sums.OPERATORS, **moves.OPERATORS, **int8.OPERATORS}
NAME = "numpy"


class NumpyBackend:
    """Runs instructions one by one with NumPy (`solvent.ml.exact.backend.Backend`)."""

    name = NAME

    def open(self, placement: Placement, types: Sequence[TensorType]) -> NumpyMachine:
        return NumpyMachine(placement, types, HostBlock([placement]))

    def open_together(self, programs: Sequence[Placed]) -> list[NumpyMachine]:
        block = HostBlock(placement for placement, _ in programs)
        return [NumpyMachine(placement, types, block) for placement, types in programs]


class NumpyMachine(HostMemory):
    """A placed program and its memory (`solvent.ml.exact.backend.Machine`). Mutable."""

    def __init__(self, placement: Placement, types: Sequence[TensorType], block: HostBlock) -> None:
        super().__init__(placement, types, block)
        self.schedule = placement.schedule
        self.take_over()

    def run_once(self) -> None:
        self._execute(self._placement.once, 0)

    def moved(self, offset: int, address: int) -> None:
        """Do nothing, since each instruction looks up its inputs."""

    def run(self, first: int, last: int, step: int) -> None:
        self.take_over()
        self._execute(self.schedule[first:last], step)

    def _execute(self, instructions: Sequence[Instruction], step: int) -> None:
        check_fpu_mode()
        with np.errstate(all="ignore"):
            for instruction in instructions:
                places = [self.place(value)[start:] for value, start in instruction.list_places()]
                inputs = sums.Inputs(places[: len(instruction.inputs)])
                outputs = OPERATORS.get(instruction.op, by_definition)(instruction, inputs, step)
                # All of them are computed before the first is stored: it may take the place of an input.
                for place, output in zip(places[len(instruction.inputs) :], outputs, strict=True):
                    data = np.ascontiguousarray(output).reshape(-1).view(np.uint8)
                    place[: len(data)] = data


def by_definition(instruction: Instruction, inputs: sums.Inputs, step: int) -> sums.Outputs:
    """An operator of ``ml/exact/csrc/elements.h``, element by element."""
    assert instruction.application is not None
    node = replace(instruction.application, step=step)
    outputs = compute_outputs(instruction.op, node, [place.data for place in inputs.places])
    return tuple(np.frombuffer(output, np.uint8) for output in outputs)


def check_fpu_mode() -> None:
    """Raise `FpuModeError` where this thread's floating-point unit would change results."""
    tiny, half, one, ulp = (np.array([x], np.float32) for x in (2.0**-126, 0.5, 1.0, 2.0**-24))
    if (tiny * half).view(np.uint32)[0] == 0 or (np.array([1], np.uint32).view(np.float32) * one).view(np.uint32)[
        0
    ] == 0:
        raise FpuModeError("flushes subnormal numbers to zero (FTZ, DAZ)")
    if (one + ulp)[0] != 1 or (one - ulp * half)[0] != 1 or (-one - ulp)[0] != -1:
        raise FpuModeError("does not round to nearest, ties to even")
