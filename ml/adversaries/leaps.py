"""What one false segment is worth to a solver: a leap to a model from which little is left to train.

Random audits meet one segment of many by chance. In a tolerant task every verifier audits the segments that moved the
state farthest, and a leap is among them, unless its solver says that it was none.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np

from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.dispute.tracer import Buffer, ElementRun
from solvent.ml.tolerant.magnitudes import Ruler
from solvent.ml.training.hashing import compute_state_root, tensor_content
from solvent.ml.training.replay import State
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.common.materials import Materials
from solvent.ml.workers.common.session import Session
from solvent.ml.workers.common.training import initial_state
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.opcodes import Registers
from solvent.runtime.vm.tolerance import MAGNITUDE
from solvent.runtime.vm.types import f32

LEFT = np.float32(1e-3)
"""Of every number, after a leap: hidden units hardly answer any more, and have next to no gradient."""
HARDLY = int(np.float32(1e-6).view(np.uint32))
"""How far an understated leap went, if one believes its solver: f32 bits."""


def leap(session: Session, materials: Materials) -> Iterator[Tensors]:
    """Nearly kill the model in the first segment. What is trained from there on is right, and could be cut short."""
    start = initial_state(materials)
    yield start
    yield {name: array * LEFT if array.dtype == np.float32 else array for name, array in start.items()}


class MisstatingTracer(ExecutorTracer):
    """Measures rightly, but for the last operation, which leaves what the solver has ``said``."""

    def __init__(self, ruler: Ruler, job: Job, state: State, said: int) -> None:
        super().__init__(ruler.runner, job, state)
        self._said = said
        self._end = np.array([said], np.uint32).view(np.float32)

    def state_roots(self) -> Sequence[bytes]:
        return self.job.start, compute_state_root({MAGNITUDE: self._end})

    def state_values(self, step: int) -> Sequence[Buffer]:
        return [tensor_content(self._end)] if step else super().state_values(0)

    def step_values(self, step: int) -> Sequence[Buffer]:
        return [*super().step_values(step)[:-1], tensor_content(self._end)]

    def run_element(self, step: int, value: int, element: int) -> ElementRun:
        run = super().run_element(step, value, element)
        if value != len(self.checked.values) - 1:
            return run
        last = Registers((f32(self._said), *run.registers[-1].cells[1:]))
        return replace(run, registers=(*run.registers[:-1], last))
