"""A worker's GPUs, and the fallback to the CPU that keeps their failures from costing a stake.

A task's GPU memory is reserved before the task is accepted, and its schedule is chosen with it
(`solvent.ml.exact.gpu_schedule`). If a computation does not fit after all, as a dispute may not, or if the GPU's
context is lost, the task continues on the CPU, with the schedule that the chain assumes. The worker then takes no new
tasks until that one has ended, nor once all its GPUs are lost: a lost context stays lost until the process restarts.

The reservation is that of the task's largest program. Its step programs share their memory, and take turns with its
init program (`solvent.ml.workers.resources.gpu_turns`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import TypeVar, cast

from solvent.ml.exact import selftest, spare_memory
from solvent.ml.exact.backend import Backend, DeviceError, Machine, Placed, Placement
from solvent.ml.exact.cuda.compiler import CudaCompilerError
from solvent.ml.exact.cuda.driver import CudaContextLost, CudaError, CudaOutOfMemory
from solvent.ml.exact.cuda.machine import CudaBackend, required_bytes
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.gpu_schedule import GpuPlan, compute_gpu_spare, plan_gpu_step
from solvent.ml.exact.step_executor import Recompute, StepExecutor
from solvent.ml.workers.resources.compute import CPU, Allocation, Compute, Executors, NoGpuMemory, Supply
from solvent.ml.workers.resources.gpu_turns import GpuTurns
from solvent.ml.workers.resources.limits import NoRoom
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.schedule import Schedule
from solvent.runtime.vm.types import TensorType

T = TypeVar("T")
GPU_ERRORS = (CudaError, CudaCompilerError)
ATTEMPTS = 8
"""Each executor that a task has on a failed GPU fails once, and a task has fewer than this."""


def open_compute(device: str, log: EventLog) -> Compute:
    """Open ``cpu``, or GPUs such as ``cuda`` or ``cuda:0,cuda:2``."""
    return Compute() if device == CPU else Gpus(device, log)


def measure_reservation(executors: Executors) -> int:
    """Return the fewest bytes of GPU memory that hold all of these executors at once.

    A cluster asks for that: its machines keep a dispute's player while they replay the task's other program.
    """
    return sum(measure_largest(steps.executors) for steps in executors())


def measure_largest(executors: Iterable[Executor]) -> int:
    """Return the fewest bytes of GPU memory in which these executors can take turns."""
    return max(required_bytes(executor.compute_placement()) for executor in executors)


def plan_faster_step(training: Executor, needed: int, free: int, other_tasks: int = 0) -> GpuPlan | None:
    """Return the schedule that a worker chooses for a task whose minimum is ``needed`` bytes; None for its own.

    :param free: the GPU's free bytes, which do not include the reservations of its ``other_tasks``.
    """
    if training.schedule is None:
        return None
    if free < needed:  # planning takes seconds, and a worker that waits for room asks often
        return None
    tasks = max(round(1 / spare_memory.SHARE) - other_tasks, 1)
    limit = needed + compute_gpu_spare(free, needed, tasks)
    return plan_gpu_step(training.checked, training.schedule, limit, required_bytes)


class Gpus(Compute):
    """The GPUs of one process, each of which runs the self-test first. Mutable; any thread may use it."""

    def __init__(self, device: str, log: EventLog) -> None:
        super().__init__(device)
        self.log = log
        self.backends: dict[str, CudaBackend] = {}
        """The usable GPUs."""
        self.loss = ""
        """The error that most recently made a GPU unusable."""
        for name in device.split(","):
            try:
                backend = open_backend(name)
                selftest.check(backend)
                self.backends[name] = cast(CudaBackend, backend)
            except SolventError as error:
                self.lose(name, error)

    @property
    def supply(self) -> Supply:
        if not self.backends:
            return Supply(pause=f"no GPU is usable ({self.loss}); open tasks use the CPU. Restart the worker")
        for task_id, allocation in list(self._allocations.items()):
            if allocation.failure:
                return Supply(pause=f"task {task_id.hex()[:12]} uses the CPU until it ends: {allocation.failure}")
        return Supply()

    def rank(self, asking: Allocation | None = None) -> list[tuple[str, CudaBackend, int]]:
        """List the usable GPUs with the number of other tasks that each has, fewest first."""
        counts = Counter(
            allocation.device for allocation in list(self._allocations.values()) if allocation is not asking
        )
        gpus = [(name, backend, counts[name]) for name, backend in list(self.backends.items())]
        return sorted(gpus, key=lambda gpu: gpu[2])

    def lose(self, name: str, error: Exception) -> None:
        """Stop using a GPU."""
        self.loss = str(error)
        self.backends.pop(name, None)
        self.log.warn("gpu_lost", device=name, error=self.loss)
        self.changed()

    def allocate(self, task_id: bytes) -> Allocation:
        return GpuAllocation(self, task_id)


class GpuAllocation(Allocation):
    """A task on one GPU, or on the CPU once that has failed. Mutable."""

    def __init__(self, gpus: Gpus, task_id: bytes) -> None:
        self.gpu: CudaBackend | None = None
        device = CPU
        ranked = gpus.rank()
        if ranked:
            device, self.gpu, _ = ranked[0]
        super().__init__(device)
        self._gpus = gpus
        self._task = task_id
        self.turns = GpuTurns()
        self._is_reserved = False
        self._schedules: dict[bytes, Schedule] = {}
        """The root of a program -> the faster schedule that the reservation holds."""

    def backend(self, threads: int) -> Backend:
        return _Fallback(self, open_backend(CPU, threads))

    def build_executor(self, steps: StepPrograms, threads: int, recompute: Recompute, is_init: bool) -> StepExecutor:
        backend = _Fallback(self, open_backend(CPU, threads), is_init)
        executor = StepExecutor(steps, backend=backend, recompute=recompute)
        self.turns.add(executor, is_init)
        return executor

    def reserve(self, executors: Executors) -> None:
        if self._is_reserved:
            return
        training, *further = executors()
        needed = measure_largest(executor for steps in (training, *further) for executor in steps.executors)
        refusals = []
        is_lasting = True
        for name, backend, others in self._gpus.rank(self):
            try:
                self.gpu = self._reserve_faster(backend, others, training, needed) or self._take(backend, needed)
                self.device = name
                self._is_reserved = True
                return
            except (CudaOutOfMemory, NoRoom) as error:
                refusals.append(str(error))
                is_lasting = is_lasting and not others
            except CudaError as error:
                self._gpus.lose(name, error)
        raise NoGpuMemory("; ".join(refusals) or f"no GPU is usable: {self._gpus.loss}", is_lasting)

    def _take(self, backend: CudaBackend, size: int) -> CudaBackend:
        """Reserve ``size`` bytes of a GPU. An integrated GPU's are the host's, and count against its limit too."""
        self._gpus.reserve_unified(self._task, size if backend.device.is_integrated else 0)
        try:
            return backend.reserve(size)
        except CudaError:
            self._gpus.reserve_unified(self._task, 0)
            raise

    def _reserve_faster(
        self, backend: CudaBackend, others: int, training: StepExecutor, needed: int
    ) -> CudaBackend | None:
        """Reserve memory for faster schedules, if the GPU can spare it. It has so many ``others`` tasks already."""
        free = backend.device.memory().free
        plans = {
            executor.checked.root: plan
            for executor in training.executors
            if (plan := plan_faster_step(executor, needed, free, others))
        }
        if plans:
            with suppress(CudaOutOfMemory, NoRoom):  # another task may have been faster
                reserved = self._take(backend, max(needed, *(plan.size for plan in plans.values())))
                self._schedules = {root: plan.schedule for root, plan in plans.items()}
                return reserved
        return None

    def choose_schedule(self, checked: CheckedProgram, schedule: Schedule) -> Schedule | None:
        """Return the faster schedule that was reserved. A cluster's machine reserves nothing, and chooses now."""
        gpu = self.gpu
        if gpu is None:
            return None
        return self._schedules.get(checked.root) if self._is_reserved else gpu.choose_schedule(checked, schedule)

    def unreserve(self) -> None:
        if self.gpu is not None:
            self.gpu.release()

    def retry(self, work: Callable[[], T]) -> T:
        with self.turns.computing():
            for _ in range(ATTEMPTS):
                try:
                    return work()
                except GPU_ERRORS as error:
                    self.note_failure(error)
                    self.device = CPU
                    self.gpu = None
            return work()

    def note_failure(self, error: Exception) -> None:
        """Log the task's first GPU failure, which pauses the ask, and give up a GPU whose context is lost."""
        if isinstance(error, CudaContextLost):
            if self.device in self._gpus.backends:
                self._gpus.lose(self.device, error)
            self.device = CPU
            self.gpu = None
        if not self.failure:
            self.failure = str(error)
            out_of_memory = isinstance(error, CudaOutOfMemory)
            self._gpus.log.warn("gpu_failed", task=self._task.hex(), error=self.failure, out_of_memory=out_of_memory)
            self._gpus.changed()


class _Fallback:
    """A backend that opens a machine on its task's GPU if that works, and otherwise on the CPU."""

    def __init__(self, allocation: GpuAllocation, cpu: Backend, is_init: bool = False) -> None:
        selftest.check(cpu)
        self._allocation = allocation
        self._cpu = cpu
        self._is_init = is_init

    @property
    def name(self) -> str:
        return (self._allocation.gpu or self._cpu).name

    def choose_schedule(self, checked: CheckedProgram, schedule: Schedule) -> Schedule | None:
        return self._allocation.choose_schedule(checked, schedule)

    def open(self, placement: Placement, types: Sequence[TensorType]) -> Machine:
        return self.open_together([(placement, types)])[0]

    def open_together(self, programs: Sequence[Placed]) -> Sequence[Machine]:
        gpu = self._take_gpu()
        # No main memory is reserved for a GPU's schedule, so the executor tries its own schedule next.
        if any(placement.is_for_gpu for placement, _ in programs):
            with suppress(*GPU_ERRORS):
                if gpu is not None:
                    return gpu.open_together(programs)
            raise DeviceError("the GPU cannot run the schedule that was chosen for it")
        if gpu is not None:
            try:
                return gpu.open_together(programs)
            except GPU_ERRORS as error:
                self._allocation.note_failure(error)
        return self._cpu.open_together(programs)

    def _take_gpu(self) -> CudaBackend | None:
        """Return the task's GPU, with no buffers of its other program. None means the CPU."""
        turns = self._allocation.turns
        if not self._is_init:
            turns.take_for_training()
        elif not turns.take_for_init():
            return None
        return self._allocation.gpu
