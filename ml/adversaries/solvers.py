"""Dishonest solvers: `SolverStrategy`, which the cheats override, and the subclass of `Solver` that follows one."""

from __future__ import annotations

from pathlib import Path

from solvent.blobs import root_of_file
from solvent.client import BlobFailed
from solvent.ml.adversaries.strategies import become
from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.tolerant.magnitudes import Ruler
from solvent.ml.training.proof import Blobs
from solvent.ml.training.replay import State, StepRunner
from solvent.ml.workers.common.materials import Materials
from solvent.ml.workers.common.session import Session
from solvent.ml.workers.solver import Solver
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.vm.job import Job


class SolverStrategy:
    """What a solver computes and shares. By default it is honest; `solvent.ml.adversaries.cheats` overrides that."""

    shares = True
    """Whether states are put where others can get them."""
    delivers = True
    """Whether states are placed that are demanded."""

    def prepare(self, session: Session, materials: Materials) -> None:
        """Before training: the training goes on from the last checkpoint on the disk, wherever it came from."""

    def training_runner(self, materials: Materials) -> StepRunner:
        """What computes the training steps."""
        return materials.trainer

    def runner(self, materials: Materials, segment: int) -> StepRunner:
        """What computes a segment again, for a dispute."""
        return self.training_runner(materials) if segment else materials.initializer

    def tracer(self, materials: Materials, segment: int, job: Job, start: State) -> ExecutorTracer:
        """What a dispute about a segment is answered from."""
        return ExecutorTracer(self.runner(materials, segment), job, start)

    def magnitudes(self, materials: Materials, moved: tuple[int, ...]) -> tuple[int, ...]:
        """How far it says that the segments of a tolerant task moved the state, given how far they did."""
        return moved

    def measurement(self, ruler: Ruler, job: Job, state: State, magnitude: int) -> ExecutorTracer:
        """What a dispute about the ``magnitude`` that it registered of a segment is answered from."""
        return ExecutorTracer(ruler.runner, job, state)

    def take_over(self, worker: Solver) -> None:
        """Make a solver follow this strategy."""
        become(worker, DeviantSolver)


class DeviantSolver(Solver):
    """A solver that follows a `SolverStrategy`."""

    strategy: SolverStrategy

    def _training_runner(self, materials: Materials) -> StepRunner:
        self.strategy.prepare(self.session, materials)
        return self.strategy.training_runner(materials)

    def _measure(self, materials: Materials) -> tuple[int, ...]:
        return self.strategy.magnitudes(materials, super()._measure(materials))

    def _tracer(self, materials: Materials, segment: int, job: Job, start: State) -> ExecutorTracer:
        return self.strategy.tracer(materials, segment, job, start)

    def _magnitude_tracer(self, ruler: Ruler, job: Job, state: State, magnitude: int) -> ExecutorTracer:
        return self.strategy.measurement(ruler, job, state, magnitude)

    def _shared(self, name: bytes) -> Blobs:
        return super()._shared(name) if self.strategy.shares else Nowhere()

    def _serve_states(self, names: list[bytes]) -> None:
        if self.strategy.shares:
            super()._serve_states(names)

    def _share_start(self, materials: Materials) -> None:
        if self.strategy.shares:
            super()._share_start(materials)

    def _deliver(self, name: bytes, task: Task) -> bool:
        return self.strategy.delivers and super()._deliver(name, task)


class Nowhere(Blobs):
    """Where blobs go that nobody shall have."""

    def put_blob(self, data: bytes | Path, seed: bytes, root: bytes | None = None) -> bytes:
        return root or (root_of_file(data) if isinstance(data, Path) else tensor_root(data))

    def get_blob(self, root: bytes, max_bytes: int = 0) -> bytes:
        raise BlobFailed(404, f"blob {root.hex()} is deliberately withheld")
