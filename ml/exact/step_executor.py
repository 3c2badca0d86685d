"""The executor of a task's steps, which have one program or several (`solvent.runtime.vm.plan`).

The programs have the same inputs, and so place them at the same offsets. They share one block of memory, as large as
the largest needs, and the state stays where it is when the next step runs another program.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.ml.exact.backend import Array, Backend, Placement
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.executor import Arrays, Executor, Patch, StepResult, share_memory
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.schedule import Schedule

Recompute = Sequence[Schedule | bool] | bool | None
"""`Executor`'s ``recompute``, for each program or for all."""


class StepExecutor:
    """Runs each global step with its program, on one resident state. Mutable; its methods are those of `Executor`."""

    def __init__(
        self, steps: StepPrograms, threads: int = 1, backend: Backend | None = None, recompute: Recompute = None
    ) -> None:
        self.steps = steps
        self.backend = backend or open_backend(threads=threads)
        choices = recompute if isinstance(recompute, Sequence) else [recompute] * len(steps.programs)
        self.executors = [
            Executor(program, backend=self.backend, recompute=choice)
            for program, choice in zip(steps.programs, choices, strict=True)
        ]
        share_memory(self.executors)

    @classmethod
    def of(cls, executor: StepExecutor | Executor) -> StepExecutor:
        """Return an executor of steps that uses the buffers and the resident state of ``executor``."""
        if isinstance(executor, StepExecutor):
            return executor
        wrapped = cls.__new__(cls)
        wrapped.steps = StepPrograms((executor.checked,))
        wrapped.backend = executor.backend
        wrapped.executors = [executor]
        return wrapped

    def at(self, step: int) -> Executor:
        """Return the executor of the program that a global step runs."""
        return self.executors[self.steps.index_at(step)]

    def load(self, state: Arrays) -> None:
        self.executors[0].load(state)

    def advance(self, job: Job, step: int, batch: Arrays, scalars: Sequence[float] | Array) -> dict[str, Array]:
        return self.at(step).advance(job, step, batch, scalars)

    def state(self, room: Arrays | None = None) -> dict[str, Array]:
        return self.executors[0].state(room)

    def view_state(self, room: Arrays | None = None) -> dict[str, Array]:
        return self.executors[0].view_state(room)

    def compute_placement(self) -> Placement:
        """Return the largest of the programs' memory plans."""
        return max((executor.compute_placement() for executor in self.executors), key=lambda placement: placement.size)

    def release(self) -> None:
        for executor in self.executors:
            executor.release()

    def release_values(self) -> None:
        for executor in self.executors:
            executor.release_values()

    def run_step(
        self,
        state: Arrays,
        job: Job,
        step: int,
        batch: Arrays,
        scalars: Sequence[float] | Array,
        keep_values: bool = False,
        patch: Patch | None = None,
    ) -> StepResult:
        return self.at(step).run_step(state, job, step, batch, scalars, keep_values, patch)
