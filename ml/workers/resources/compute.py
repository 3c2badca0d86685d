"""Where a worker computes.

Every training, replay and dispute move goes through its task's `Allocation`. The classes here compute in the worker's
own process. `solvent.ml.workers.resources.gpus` adds the handling of GPU failures, and `solvent.ml.workers.cluster`
sends the same calls to other machines.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, NamedTuple, TypeVar

from solvent.machine.resources import count_cores
from solvent.ml.exact.backend import Backend
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.step_executor import Recompute, StepExecutor
from solvent.ml.training.replay import Runner
from solvent.ml.workers.resources.limits import TaskRefused
from solvent.runtime.vm.plan import StepPrograms

T = TypeVar("T")
CPU = "cpu"
Executors = Callable[[], Iterable[StepExecutor]]
"""Returns the executors that a task needs for training or replaying: that of its training steps first."""


class NoGpuMemory(TaskRefused):
    """No GPU has room for a task. If that ``is_lasting``, the end of other tasks will not help."""

    def __init__(self, message: str, is_lasting: bool) -> None:
        super().__init__(message)
        self.is_lasting = is_lasting


class Supply(NamedTuple):
    """What a worker can offer now. Only a cluster gives the numbers; where one is 0, the worker's own options hold."""

    machines: int = 1
    """The worker's capacity is that of one machine times this."""
    slots: int = 0
    """Jobs that can run at once."""
    speed: float = 0.0
    """Operations per second of a job on the slowest machine."""
    largest_memory: int = 0
    total_memory: int = 0
    pause: str = ""
    """Why it takes no new tasks; empty if it does."""


class Allocation:
    """The device on which one task computes. Mutable."""

    def __init__(self, device: str = CPU) -> None:
        self.device = device
        self.failure = ""
        """Why the task has left its GPU, if it has."""
        self.memory = 0
        """The most bytes that one of the task's computations takes."""
        self.is_disputed = False
        """Whether this worker has begun to play a dispute about the task."""

    def backend(self, threads: int) -> Backend:
        """Return the backend for the task's executors."""
        return open_backend(self.device, threads)

    def build_executor(self, steps: StepPrograms, threads: int, recompute: Recompute, is_init: bool) -> StepExecutor:
        """Return an executor of the task's training steps, or of its init program."""
        return StepExecutor(steps, backend=self.backend(threads), recompute=recompute)

    def count_slots(self, threads: int) -> int:
        """Return how many of the task's computations, of so many ``threads``, the hardware can run at once."""
        return count_cores() // threads if self.device == CPU else 1

    def reserve(self, executors: Executors) -> None:
        """Set GPU memory aside before the task is accepted. Raises `NoGpuMemory`."""

    def unreserve(self) -> None:
        """Free the reserved GPU memory for PyTorch, which has an allocator of its own."""

    def run(self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function of a runner, or a method of a meter or dispute player.

        The call may be repeated, and may run on copies in another process. Only its result counts.
        """
        return self.retry(lambda: function(*arguments))

    def retry(self, work: Callable[[], T]) -> T:
        """Do work in this process, again if its device fails."""
        return work()

    def wrap(self, runner: Runner, checkpoints: Sequence[int]) -> Runner:
        """Return the runner with which this process trains from one of these steps to another."""
        return runner


class Compute:
    """A worker's hardware, and its tasks' allocations. Mutable; any thread may use it."""

    def __init__(self, device: str = CPU) -> None:
        self.device = device
        self.changed: Callable[[], None] = lambda: None
        """Called when the `supply` may have changed."""
        self.reserve_unified: Callable[[bytes, int], None] = lambda task_id, size: None
        """Counts a task's bytes on an integrated GPU against the host's memory limit. Raises `NoRoom`."""
        self.busy: set[threading.Thread] = set()
        """The threads that compute for an audit or a dispute now, here or on a cluster."""
        self._allocations: dict[bytes, Allocation] = {}

    @property
    def supply(self) -> Supply:
        return Supply()

    @property
    def has_dispute(self) -> bool:
        """Whether one of the worker's tasks `Allocation.is_disputed`."""
        return any(allocation.is_disputed for allocation in list(self._allocations.values()))

    def allocation(self, task_id: bytes) -> Allocation:
        """Return a task's allocation, which is made on first use."""
        return self._allocations.get(task_id) or self._allocations.setdefault(task_id, self.allocate(task_id))

    def run(self, task_id: bytes, function: Callable[..., T], *arguments: Any) -> T:
        """Compute something on a task's allocation (`Allocation.run`), and count this thread as `busy` meanwhile."""
        thread = threading.current_thread()
        was_busy = thread in self.busy
        self.busy.add(thread)
        try:
            return self.allocation(task_id).run(function, *arguments)
        finally:
            if not was_busy:
                self.busy.discard(thread)

    def hold(self, task_ids: Collection[bytes]) -> None:
        """Keep the allocations of these tasks, and release all others."""
        for task_id in list(self._allocations):
            if task_id not in task_ids:
                del self._allocations[task_id]

    def allocate(self, task_id: bytes) -> Allocation:
        """Make an allocation that only the caller keeps."""
        return Allocation(self.device)
