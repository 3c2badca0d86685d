"""The runner of a tolerant task's solver, which follows the task from one device to another."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from solvent.ml.training.replay import Inputs, Runner, State
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.resources.compute import Allocation
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.job import Job


@dataclass(eq=False)
class TolerantRunner:
    """Trains with PyTorch's kernels, on the device that the allocation has when a state is loaded. Mutable."""

    checked: CheckedProgram
    job: Job
    inputs: Inputs
    precision: str
    allocation: Allocation

    def load(self, state: State) -> None:
        """Load a state onto the device. Raises `DeviceMissing` if the device does not support the precision."""
        # PyTorch takes hundreds of megabytes, and nothing else in a worker needs it.
        from solvent.ml.tolerant.runner import TorchRunner

        self.release()
        self.allocation.unreserve()
        self._runner: Runner = TorchRunner(self.checked, self.job, self.inputs, self.precision, self.allocation.device)
        self._runner.load(state)

    def advance(self, number: int) -> Tensors:
        return self._runner.advance(number)

    def state(self, room: Tensors | None = None) -> Tensors:
        return self._runner.state(room)

    def release(self) -> None:
        """Free the resident state."""
        vars(self).pop("_runner", None)

    def __reduce__(self) -> tuple[Any, ...]:
        return TolerantRunner, (self.checked, self.job, self.inputs, self.precision, self.allocation)
