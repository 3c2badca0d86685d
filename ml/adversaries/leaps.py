"""The leap attack: one false segment jumps to a model that leaves little to train.

Random audits rarely hit one segment among many. In a tolerant task every verifier also audits the segments with the
largest magnitudes. These include a leap, unless the solver understates it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np

from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.dispute.tracer import Buffer, ElementTrace
from solvent.ml.tolerant.magnitudes import MagnitudeMeter
from solvent.ml.training.hashing import compute_state_root, tensor_content
from solvent.ml.training.replay import State
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.solving.training import initial_state
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.opcodes import Registers
from solvent.runtime.vm.tolerance import MAGNITUDE
from solvent.runtime.vm.types import f32

LEAP_SCALE = np.float32(1e-3)
"""The factor by which a leap scales every value. Hidden units then barely activate, and have almost no gradient."""
UNDERSTATED_MAGNITUDE = int(np.float32(1e-6).view(np.uint32))
"""The magnitude that a solver claims for an understated leap, as f32 bits."""


def leap(session: Session, task_inputs: TaskInputs) -> Iterator[Tensors]:
    """Collapse the model in the first segment. The training after it is correct, and could be cut short."""
    start = initial_state(task_inputs)
    yield start
    yield {name: array * LEAP_SCALE if array.dtype == np.float32 else array for name, array in start.items()}


class MisstatingTracer(ExecutorTracer):
    """Measures correctly, except that the last operation returns what the solver has ``stated``."""

    def __init__(self, magnitude_meter: MagnitudeMeter, job: Job, state: State, stated: int) -> None:
        super().__init__(magnitude_meter.runner, job, state)
        self._stated = stated
        self._end = np.array([stated], np.uint32).view(np.float32)

    def state_roots(self) -> Sequence[bytes]:
        return self.job.start, compute_state_root({MAGNITUDE: self._end})

    def state_values(self, step: int) -> Sequence[Buffer]:
        return [tensor_content(self._end)] if step else super().state_values(0)

    def step_values(self, step: int) -> Sequence[Buffer]:
        return [*super().step_values(step)[:-1], tensor_content(self._end)]

    def run_element(self, step: int, value: int, element: int) -> ElementTrace:
        run = super().run_element(step, value, element)
        if value != len(self.checked.values) - 1:
            return run
        last = Registers((f32(self._stated), *run.registers[-1].cells[1:]))
        return replace(run, registers=(*run.registers[:-1], last))
