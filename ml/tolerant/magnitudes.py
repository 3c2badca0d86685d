"""Magnitudes: how far each segment of a tolerant task moved the state. Solvers claim them, and others check.

A magnitude needs two checkpoints and no training. The exact kernels compute it, so everybody gets the same bits.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise

import numpy as np

from solvent.ml.exact.backend import Backend
from solvent.ml.exact.executor import Executor
from solvent.ml.training.replay import Inputs, State, StepRunner
from solvent.ml.training.tensors import Tensors
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.tolerance import MAGNITUDE, comparison_job, magnitude_program

_NOTHING = Inputs({}, np.zeros((0, 0), "<f4"))


class MagnitudeMeter:
    """Measures the segments of one task. Mutable: ``runner``, which runs the measurement, holds buffers."""

    def __init__(self, training: CheckedProgram, backend: Backend) -> None:
        checked = check_program(magnitude_program(training.state))
        job = comparison_job(checked.root, bytes(32))
        self.runner = StepRunner(checked, job, _NOTHING, executor=Executor(checked, backend=backend, recompute=False))

    def lay_out(self, start: State, end: State) -> Tensors:
        """Arrange a segment's start and end states as the measurement's inputs."""
        states = {"start": start, "end": end}
        entries = (name.split("/", 1) for name, _, _ in self.runner.steps.first.start_state)
        return {f"{of}/{name}": states[of][name] for of, name in entries}

    def measure(self, start: State, end: State) -> int:
        """Return the segment's magnitude, as f32 bits."""
        result = self.runner.executor.run_step(self.lay_out(start, end), self.runner.job, 0, {}, ())
        return int(result.state[MAGNITUDE].view(np.uint32)[0])


def measure_path(magnitude_meter: MagnitudeMeter, states: Iterable[State]) -> tuple[int, ...]:
    """Return the magnitudes of the segments between consecutive checkpoints, holding at most two at once."""
    return tuple(magnitude_meter.measure(start, end) for start, end in pairwise(states))


def to_float(magnitude: int) -> float:
    """Convert a magnitude's f32 bits to a float."""
    return float(np.uint32(magnitude).view(np.float32))
