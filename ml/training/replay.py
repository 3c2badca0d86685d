"""Replay: running a job's steps again, exactly, from a start state.

Solvers train and verifiers replay through the same `StepRunner`, so there is one way a step is computed off chain. A
job is always given with its `Inputs`, which were checked against the spec's roots before.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Protocol

import numpy as np

from solvent.ml.exact.executor import Executor, ExecutorError, Patch, Step, StepResult
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.training.cancellation import stop_if_cancelled
from solvent.ml.training.hashing import RootKeeper, get_root
from solvent.ml.training.job import JobInputs
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.weights.start_weights import find_sources, find_untouched
from solvent.runtime.codec import replace
from solvent.runtime.trees import Tree
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.plan import StepPrograms

State = Mapping[str, np.ndarray]


@dataclass(frozen=True)
class Inputs:
    """What a task's steps read besides the state: each field as [samples, ...], and the f32 table [rows, columns]."""

    fields: Mapping[str, np.ndarray]
    scalars: np.ndarray
    data_top: Tree | None = field(default=None, compare=False)
    """The top of the samples' tree, if it was kept when they were checked. A dispute has no time to hash them all."""


class Runner(Protocol):
    """A trainer: `StepRunner` (exact) or `solvent.ml.tolerant.runner.TorchRunner` (PyTorch's kernels). Mutable."""

    def load(self, state: State) -> None:
        """Make a state the resident one."""

    def advance(self, number: int) -> Tensors:
        """Run step ``number`` on the resident state; returns the step's metrics."""

    def state(self, room: Tensors | None = None) -> Tensors:
        """Copy the resident state, possibly into the arrays of ``room``.

        Read-only arrays in ``room`` stand for unchanged tensors, and may be returned as they are.
        """


class ExactRunner(Runner, Protocol):
    """A `StepRunner`, or a runner that passes each step on to one. Mutable."""

    @property
    def steps(self) -> StepPrograms:
        """The programs that it runs."""

    @property
    def executor(self) -> StepExecutor:
        """The executor in which the state is resident now. The next step may move it to another."""


class StepRunner:
    """Computes a task's steps with the exact kernels, each with its program. Mutable: a state is resident in it.

    Only what a task fixes for all its segments is used of ``job``: seed, data order and scalars. Steps are global.
    """

    def __init__(
        self,
        steps: StepPrograms | CheckedProgram,
        job: Job,
        inputs: Inputs,
        threads: int = 1,
        executor: StepExecutor | Executor | None = None,
    ) -> None:
        self.steps = steps if isinstance(steps, StepPrograms) else StepPrograms((steps,))
        self.job = job
        self.inputs = inputs
        self.executor = StepExecutor.of(executor) if executor else StepExecutor(self.steps, threads)
        if self.executor.steps.root != self.steps.root:
            raise ExecutorError(
                f"the steps run program {self.steps.root.hex()}, but the executor has {self.executor.steps.root.hex()}"
            )
        # A batch of fields that the program does not read is in no task's footprint.
        names = {source.name for source in self.steps.first.program.inputs if source.kind == "batch"}
        data = replace(job.data, fields=tuple(one for one in job.data.fields if one.name in names))
        self._job_inputs = JobInputs(replace(job, data=data), inputs.fields, inputs.scalars)

    @property
    def scalars(self) -> np.ndarray:
        """The table of step scalars that the steps read: f32 of shape (rows, columns)."""
        return self._job_inputs.table

    def load(self, state: State) -> None:
        """Make a state the resident one."""
        self.executor.load(state)

    def advance(self, number: int) -> dict[str, np.ndarray]:
        """Run step ``number`` on the resident state; returns the step's metrics."""
        inputs = self._job_inputs
        return self.executor.advance(self.job, number, inputs.batch(number), inputs.scalars(number))

    def state(self, room: Tensors | None = None) -> Tensors:
        """Copy the resident state, into the arrays of ``room`` if given."""
        return self.executor.state(room)

    def forget_order(self) -> None:
        """Free what is cached of the samples' order."""
        self._job_inputs.forget_order()

    def describe(self, state: State, number: int) -> Step:
        """Return what step ``number`` reads, for `Executor.trace`."""
        return Step(state, self.job, number, self._job_inputs.batch(number), self._job_inputs.scalars(number))

    def step(self, state: State, number: int) -> StepResult:
        """Run step ``number`` on another state than the resident one, and keep every value of the step."""
        return self.run_step(state, number, None)

    def run_step(self, state: State, number: int, patch: Patch | None) -> StepResult:
        """As `step`, with a hook that may change values as they are computed."""
        inputs = self._job_inputs
        return self.executor.run_step(
            state, self.job, number, inputs.batch(number), inputs.scalars(number), keep_values=True, patch=patch
        )


def keep_unchanged(checked: CheckedProgram, start: State, steps: int) -> Tensors:
    """Return the tensors of ``start`` with cached roots that ``steps`` steps leave unchanged.

    Passed as a runner's ``room``, they are neither copied nor hashed.
    """
    sources = find_sources(checked).items()
    lasting = [(name, source) for name, source in sources if name == source or steps == 1]
    return {name: start[source] for name, source in lasting if get_root(start[source])}


def replay(runner: Runner, job: Job, start: State, room: Tensors | None = None) -> Tensors:
    """Replay a job, and return its final state."""
    runner.load(start)
    for number in range(job.first_step, job.first_step + job.steps):
        stop_if_cancelled()
        runner.advance(number)
    return runner.state(room)


def replay_roots(runner: ExactRunner, job: Job, start: State, steps: Collection[int]) -> tuple[bytes, list[bytes]]:
    """Replay a job, and return its final state root and the roots after the given ``steps`` (from 1)."""
    runner.load(start)
    keeper, roots = RootKeeper(find_untouched(runner.steps.first)), []
    unchanged = keep_unchanged(runner.steps.first, start, job.steps)
    room = unchanged
    for step in range(1, job.steps + 1):
        stop_if_cancelled()
        runner.advance(job.first_step + step - 1)
        if step in steps:
            room = runner.executor.view_state(room)
            roots.append(keeper.root_of(room))
            # Reuse only arrays with their own memory. A view would hold what the runner may free at the next step.
            room = {name: array for name, array in room.items() if array.flags.owndata} | unchanged
    return keeper.root_of(runner.executor.view_state(room)), roots


def replay_forward(
    runner: ExactRunner, job: Job, start: State, steps: Collection[int]
) -> tuple[bytes, list[bytes], Tensors]:
    """Replay a job, and return what `replay_roots` does, and the final state, from which the next job can start."""
    end, roots = replay_roots(runner, job, start, steps)
    return end, roots, runner.state(keep_unchanged(runner.steps.first, start, job.steps))
