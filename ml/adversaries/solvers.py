"""Dishonest solvers: `SolverStrategy`, which the cheats override, and the subclass of `Solver` that follows one."""

from __future__ import annotations

from pathlib import Path

from solvent.client import BlobFailed
from solvent.connection.blobs import root_of_file
from solvent.ml.adversaries.strategies import become
from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.tolerant.magnitudes import MagnitudeMeter
from solvent.ml.training.proof import Blobs
from solvent.ml.training.replay import State, StepRunner
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.solver import Solver
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.vm.job import Job


class SolverStrategy:
    """What a solver computes and shares. By default it is honest; `solvent.ml.adversaries.cheats` overrides that."""

    shares = True
    """Whether it uploads its checkpoints."""
    delivers = True
    """Whether it answers demands for checkpoints."""
    delivers_model = True
    """Whether it delivers its model, without which no verifier is drawn."""

    def prepare(self, session: Session, task_inputs: TaskInputs) -> None:
        """Run before training, which then resumes from the last checkpoint on disk, whatever wrote it."""

    def training_runner(self, task_inputs: TaskInputs) -> StepRunner:
        """Return the runner of the training steps."""
        return task_inputs.trainer

    def runner(self, task_inputs: TaskInputs, segment: int) -> StepRunner:
        """Return the runner that replays a segment in a dispute."""
        return self.training_runner(task_inputs) if segment else task_inputs.initializer

    def tracer(self, task_inputs: TaskInputs, segment: int, job: Job, start: State) -> ExecutorTracer:
        """Return the tracer that answers a dispute about a segment."""
        return ExecutorTracer(self.runner(task_inputs, segment), job, start)

    def magnitudes(self, task_inputs: TaskInputs, moved: tuple[int, ...]) -> tuple[int, ...]:
        """Return the magnitudes to claim for a tolerant task's segments, given the true ones."""
        return moved

    def measurement(self, magnitude_meter: MagnitudeMeter, job: Job, state: State, magnitude: int) -> ExecutorTracer:
        """Return the tracer that answers a dispute about a segment's claimed ``magnitude``."""
        return ExecutorTracer(magnitude_meter.runner, job, state)

    def take_over(self, worker: Solver) -> None:
        """Make a solver follow this strategy."""
        become(worker, DeviantSolver)


class DeviantSolver(Solver):
    """A solver that follows a `SolverStrategy`."""

    strategy: SolverStrategy

    def _training_runner(self, task_inputs: TaskInputs) -> StepRunner:
        self.strategy.prepare(self.session, task_inputs)
        return self.strategy.training_runner(task_inputs)

    def _measure_magnitudes(self, task_inputs: TaskInputs) -> tuple[int, ...]:
        return self.strategy.magnitudes(task_inputs, super()._measure_magnitudes(task_inputs))

    def _tracer(self, task_inputs: TaskInputs, segment: int, job: Job, start: State) -> ExecutorTracer:
        return self.strategy.tracer(task_inputs, segment, job, start)

    def _magnitude_tracer(
        self, magnitude_meter: MagnitudeMeter, job: Job, state: State, magnitude: int
    ) -> ExecutorTracer:
        return self.strategy.measurement(magnitude_meter, job, state, magnitude)

    def _blobs_for(self, task_id: bytes) -> Blobs:
        return super()._blobs_for(task_id) if self.strategy.shares else UnsharedBlobs()

    def _serve_states(self, names: list[bytes]) -> None:
        if self.strategy.shares:
            super()._serve_states(names)

    def _share_start(self, task_inputs: TaskInputs) -> None:
        if self.strategy.shares:
            super()._share_start(task_inputs)

    def _deliver(self, task_id: bytes, task: Task) -> bool:
        kept = self.session.chain.read(tasks.KEPT_MODELS, task_id)
        if kept is not None and kept.status == tasks.ModelStatus.AWAITED:
            return self.strategy.delivers_model and self._deliver_to(super()._blobs_for(task_id), task_id, task)
        return self.strategy.delivers and super()._deliver(task_id, task)


class UnsharedBlobs(Blobs):
    """A blob store that shares nothing."""

    def put_blob(self, data: bytes | Path, seed: bytes, root: bytes | None = None) -> bytes:
        return root or (root_of_file(data) if isinstance(data, Path) else tensor_root(data))

    def get_blob(self, root: bytes, max_bytes: int = 0) -> bytes:
        raise BlobFailed(404, f"blob {root.hex()} is deliberately withheld")
