"""The baseline of the protocol benchmark: a task's steps on the exact kernels alone, trained beside its solver.

CPU time is no fixed measure of work. On a shared machine a core's speed drifts by a quarter within minutes, and its
neighbour's drifts differently. So the baseline runs while the solver does, and the two keep trading cores.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, NamedTuple

from solvent.bench.helper_process import start_helper
from solvent.cli.demo.environment import ScenarioFailed
from solvent.ml.exact.executor import Executor
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.job import JobInputs
from solvent.ml.training.local import local_job, programs
from solvent.runtime.codec import replace
from solvent.runtime.pallets.tasks import TaskSpec

TRADE_SECONDS = 0.25
"""How long the two stay on their cores: short against the drift, and long against refilling a core's cache."""


class BareTraining:
    """The first ``steps`` steps of a task, without checkpoints, hashes or reports. Mutable.

    The order of the samples is computed beforehand, since only the protocol needs one that the chain can recompute.
    """

    def __init__(self, bundle: Bundle, spec: TaskSpec, steps: int) -> None:
        train, init = programs(bundle)
        job, local_inputs = local_job(bundle, train, spec.seed)
        self._job = replace(job, data=spec.data)
        self._inputs = JobInputs(self._job, local_inputs.arrays, local_inputs.table)
        self._rows = [self._inputs.indices(step) for step in range(steps)]
        self.executor = Executor(train)
        self.executor.load(Executor(init).run_step(bundle.start, self._job, 0, {}, self._inputs.scalars(0)).state)

    def step(self, number: int) -> None:
        batch = {name: samples.take(self._rows[number], axis=0) for name, samples in self._inputs.arrays.items()}
        self.executor.advance(self._job, number, batch, self._inputs.scalars(number))


class BaselineResult(NamedTuple):
    """The CPU seconds of all steps, and the root of the state in which they ended."""

    seconds: float
    root: bytes


@dataclass(frozen=True)
class Baseline:
    """A process that is ready to train a task once."""

    pid: int
    connection: Connection

    def train_beside(self, solver_pid: int) -> BaselineResult:
        """Train now, and trade cores with the solver's process until the last step. Raises `ScenarioFailed`."""
        allowed = os.sched_getaffinity(0)
        cores = sorted(allowed)
        own_core, solver_core = cores[0], cores[-1]
        self.connection.send("begin")
        try:
            while True:
                _pin(self.pid, {own_core})
                _pin(solver_pid, {solver_core})
                if self.connection.poll(TRADE_SECONDS):
                    return BaselineResult(*_receive(self.connection))
                own_core, solver_core = solver_core, own_core
        finally:
            _pin(solver_pid, allowed)


@contextmanager
def open_baseline(bundle: Bundle, spec: TaskSpec) -> Iterator[Baseline]:
    """Start the baseline's process, and wait until it is ready. Raises `ScenarioFailed`."""
    process, connection = start_helper(_serve, bundle.folder, spec)
    try:
        (pid,) = _receive(connection)
        yield Baseline(pid, connection)
    finally:
        process.terminate()
        process.join()
        connection.close()


def _serve(connection: Connection, folder: Path, spec: TaskSpec) -> None:
    os.setsid()  # as the solver does: Linux shares the cores among sessions first, and only then among their processes
    training = BareTraining(Bundle.open(folder), spec, spec.steps)
    connection.send((os.getpid(),))
    connection.recv()
    began = time.process_time()
    for number in range(spec.steps):
        training.step(number)
    seconds = time.process_time() - began
    connection.send((seconds, compute_state_root(training.executor.state())))


def _receive(connection: Connection) -> tuple[Any, ...]:
    try:
        return tuple(connection.recv())
    except EOFError:
        raise ScenarioFailed("the baseline's process exited before its last step") from None


def _pin(pid: int, cores: set[int]) -> None:
    """Confine every thread of a process to some cores. It may exit at any time."""
    try:
        threads = list(Path(f"/proc/{pid}/task").iterdir())
    except (FileNotFoundError, ProcessLookupError):
        return
    for thread in threads:
        with suppress(ProcessLookupError):
            os.sched_setaffinity(int(thread.name), cores)
