"""``--spread``: a solver computes the steps of one update on several machines, with the state roots of one.

`solvent.ml.workers.cluster.split` says why that is possible. A task that cannot be spread is trained in segments, as
without the option, and so is the rest of a segment in which the cluster fails. Replays and disputes are never spread.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence
from functools import cached_property, partial
from weakref import WeakKeyDictionary

import numpy as np

from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.speed import measure_speed
from solvent.ml.training.replay import Runner, State, StepRunner
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.cluster.connection import ClusterFailed, describe
from solvent.ml.workers.cluster.coordinator import Cluster, ComputationAbandoned, RemoteAllocation
from solvent.ml.workers.cluster.gradient_host import GradientRunner
from solvent.ml.workers.cluster.gradient_queue import GradientQueue, count_slots
from solvent.ml.workers.cluster.split import CannotSpread
from solvent.ml.workers.cluster.split_costs import PreparedSplit, prepare_split
from solvent.ml.workers.cluster.storage import Storage
from solvent.ml.workers.resources.compute import CPU, Allocation
from solvent.ml.workers.resources.tolerant_runner import TolerantRunner
from solvent.ml.workers.telemetry.event_log import EventLog


class SpreadingCluster(Cluster):
    """A cluster that spreads its tasks' training steps. Mutable.

    ``max_memory`` is the limit of this process. Updaters may take half of it; the rest is for states and checkpoints.
    """

    def __init__(
        self, address: str, storage: Storage, log: EventLog, device: str = CPU, threads: int = 1, *, max_memory: int
    ) -> None:
        super().__init__(address, storage, log, device, threads)
        self._updater_memory = max_memory // 2
        self._reserved = WeakKeyDictionary[object, tuple[int, float]]()
        self._reserving = threading.Lock()

    def allocate(self, task_id: bytes) -> Allocation:
        return SpreadingAllocation(self, task_id)

    @cached_property
    def own_speed(self) -> float:
        """The operations per second of one thread of this process, which may be far below those of a machine."""
        return measure_speed(open_backend(CPU, 1))

    def reserve_updater(self, owner: object, memory: int, load: float) -> None:
        """Reserve memory and time of this process, until ``owner`` is gone or releases them. Raises `CannotSpread`.

        While the loads add up to at most 1, this process can keep each task at the pace that its deadline assumes.
        """
        with self._reserving:
            others = list(self._reserved.values())
            free = self._updater_memory - sum(taken for taken, _ in others)
            if memory > free:
                raise CannotSpread(
                    f"applying its gradients needs {memory / 2**20:,.1f} MiB in this process, and {free / 2**20:,.1f} "
                    "MiB are left of half of --max-memory"
                )
            if load + sum(taken for _, taken in others) > 1:
                raise CannotSpread("this process is busy with the gradients of other tasks")
            self._reserved[owner] = memory, load

    def release_updater(self, owner: object) -> None:
        with self._reserving:
            self._reserved.pop(owner, None)


class SpreadingAllocation(RemoteAllocation):
    """A task whose training is spread where that is possible. Mutable."""

    def __init__(self, cluster: SpreadingCluster, task_id: bytes) -> None:
        super().__init__(cluster, task_id)
        self.cluster = cluster
        self.task_id = task_id
        self.refusal = ""
        """Why the task is never spread again; empty if it may be."""
        self._reported: str | None = None

    def wrap(self, runner: Runner, checkpoints: Sequence[int]) -> Runner:
        in_segments = super().wrap(runner, checkpoints)
        if isinstance(runner, TolerantRunner):
            self.report("a tolerant task is trained with PyTorch's kernels")
        elif type(runner) is not StepRunner:
            self.report("this solver's strategy computes the steps in its own way")
        elif self.cluster.device != CPU:
            self.report("a GPU computes gradients faster than a network moves them")
        else:
            return SpreadRunner(self, runner, checkpoints, in_segments)
        return in_segments

    def report(self, reason: str, is_failure: bool = False) -> None:
        """Log why the task stays on one machine, or with no ``reason`` that it is spread, unless that is known."""
        if reason == self._reported:
            return
        self._reported = reason
        if reason:
            write = self.cluster.log.warn if is_failure else self.cluster.log.event
            write("not_spread", task=self.task_id.hex(), reason=reason)
        else:
            self.cluster.log.event("spreading", task=self.task_id.hex())


class SpreadRunner:
    """A `Runner` that spreads the steps of ``runner``, and leaves to ``in_segments`` those that it cannot. Mutable.

    It decides at a segment's first step, and has a state after every step that it has spread.
    """

    def __init__(
        self, allocation: SpreadingAllocation, runner: StepRunner, checkpoints: Sequence[int], in_segments: Runner
    ) -> None:
        self._allocation = allocation
        self._cluster = allocation.cluster
        self._runner = runner
        self._checkpoints = checkpoints
        self._in_segments = in_segments
        self._prepared: PreparedSplit | None = None
        self._queue: GradientQueue | None = None
        """While there is one, the state is in the updater, and otherwise in ``in_segments``."""
        self._may_start = False

    def load(self, state: State) -> None:
        self._stop_spreading()
        self._in_segments.load(state)
        self._may_start = True

    def state(self, room: Tensors | None = None) -> Tensors:
        if self._prepared and self._queue:
            return self._prepared.updater.state(room)
        return self._in_segments.state(room)

    def advance(self, number: int) -> Tensors:
        gradients = None
        try:
            if self._may_start and not self._queue:
                self._start_spreading()
            gradients = self._take_gradients(number)
        except CannotSpread as error:
            self._allocation.report(str(error))
        except Exception as error:  # a machine may fail in any way; an error of the task itself recurs in its segment
            if isinstance(error, ComputationAbandoned):
                self._allocation.refusal = describe(error)
            self._allocation.report(describe(error), is_failure=True)
        if gradients is None:
            self._leave_to_segments()
            metrics = self._in_segments.advance(number)
        else:
            metrics = self._apply(number, gradients)
        self._may_start = number + 1 in self._checkpoints
        if number + 1 == self._checkpoints[-1]:
            self._leave_to_segments()  # which frees the memory here and on the machines
        return metrics

    def _start_spreading(self) -> None:
        """Move the state into an updater, and open a queue. Raises `CannotSpread`, and errors of the storage."""
        prepared = self._prepare()
        if not count_slots(self._cluster, prepared.machine_memory):
            raise CannotSpread(f"no machine has the {prepared.machine_memory / 2**20:,.1f} MiB that its gradients need")
        self._cluster.reserve_updater(self, prepared.own_memory, prepared.own_load)
        prepared.updater.load(self._in_segments.state())
        weights = prepared.splits[0].weights
        gradients = [split.gradients for split in prepared.splits]
        frozen = prepared.updater.get_frozen()
        runner = GradientRunner(prepared.gradient_executor, self._runner.job, frozen, weights, gradients)
        storage = self._cluster.storage / self._allocation.task_id.hex()
        describe_step = partial(self._runner.describe, {})
        self._queue = GradientQueue(self._cluster, storage, runner, prepared.machine_memory, describe_step)
        self._in_segments.load({})
        self._allocation.report("")

    def _prepare(self) -> PreparedSplit:
        """Return the split step, which is prepared once. Raises `CannotSpread`."""
        if self._allocation.refusal:
            raise CannotSpread(self._allocation.refusal)
        if self._prepared is None:
            supply = self._cluster.supply
            if not supply.speed:
                raise CannotSpread(supply.pause)
            try:
                steps = range(self._checkpoints[0], self._checkpoints[-1])
                self._prepared = prepare_split(self._runner, steps, supply.speed, self._cluster.own_speed)
            except CannotSpread as error:
                self._allocation.refusal = str(error)
                raise
        return self._prepared

    def _take_gradients(self, number: int) -> np.ndarray | None:
        if not (self._prepared and self._queue):
            return None
        updater = self._prepared.updater
        if not self._queue.steps:
            steps = updater.list_steps_with_these_weights(number, self._checkpoints[-1])
            self._queue.begin(steps, updater.copy_weights())
        assert self._queue.steps[0] == number, "steps follow one another"
        return self._queue.take()

    def _apply(self, number: int, gradients: np.ndarray) -> Tensors:
        assert self._prepared is not None
        try:
            return self._prepared.updater.advance(number, gradients)
        except Exception as error:
            # The state may be half written, so the solver must start again from its last checkpoint.
            self._allocation.refusal = f"applying its gradients failed: {describe(error)}"
            self.load({})
            raise ClusterFailed(self._allocation.refusal) from error

    def _leave_to_segments(self) -> None:
        if self._queue:
            self._in_segments.load(self.state())
        self._stop_spreading()

    def _stop_spreading(self) -> None:
        if self._queue:
            self._queue.close()
            self._queue = None
        if self._prepared:
            self._prepared.updater.release()
            self._cluster.release_updater(self)
