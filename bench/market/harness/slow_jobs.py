"""Jobs that last for blocks: a worker whose matmuls take time on a `MemoryChain`.

Each job has a thread, as in a real worker, and pauses inside the kernels while blocks pass. So the worker takes turns
and starts other jobs in the middle of a replay. Either the market or one job runs at a time, never both, and no wall
clock decides their order. Each job has a core of its own, and transfers take no time.
The threads with which a training writes and uploads its checkpoints are not paused.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextvars import copy_context
from threading import Semaphore, Thread
from typing import Any, cast

from solvent.bench.market.harness.chain import NEVER, MemoryChain
from solvent.ml.exact import selftest
from solvent.ml.exact.backend import Backend, Machine, Placed, Placement
from solvent.ml.workers.resources.compute import Allocation, Compute
from solvent.runtime.vm.types import TensorType

HEAVY_SLOTS = 1
"""Heavy jobs that run at once."""

Spend = Callable[[int], None]
"""spend(matmuls) returns when their time has passed."""


class _Killed(BaseException):
    """Unwinds the thread of a job whose process has died."""


class _Job:
    """Work on a thread that runs only during `resume`. Mutable."""

    def __init__(self, work: Callable[[], object], is_heavy: bool) -> None:
        self.is_heavy = is_heavy
        self.is_done = False
        self.due = 0
        """The block in which it continues."""
        self._is_killed = False
        self._error: BaseException | None = None
        self._may_run = Semaphore(0)
        self._has_paused = Semaphore(0)
        Thread(target=copy_context().run, args=(self._run, work), name="slow job", daemon=True).start()

    def resume(self) -> None:
        """Run the job until it pauses or ends. Raises the error that has ended it."""
        self._may_run.release()
        self._has_paused.acquire()
        if self._error is not None:
            raise self._error

    def pause_until(self, block: int) -> None:
        """Give control back to the market. Only the job's own thread may call this."""
        self.due = block
        self._has_paused.release()
        self._may_run.acquire()
        if self._is_killed:
            raise _Killed

    def kill(self) -> None:
        """End the job where it has paused."""
        self._is_killed = True
        self.resume()

    def _run(self, work: Callable[[], object]) -> None:
        self._may_run.acquire()
        try:
            work()
        except _Killed:
            pass
        except BaseException as error:
            self._error = error
        self.is_done = True
        self._has_paused.release()


class SlowJobs(Compute):
    """The jobs of one worker process, and its hardware, on which a matmul takes ``matmul_blocks``. Mutable."""

    def __init__(self, chain: MemoryChain, matmul_blocks: int) -> None:
        super().__init__()
        self._chain = chain
        self._matmul_blocks = matmul_blocks
        self._paused: dict[bytes, _Job] = {}
        self._current: _Job | None = None

    @property
    def heavy(self) -> int:
        """How many heavy jobs have begun and not ended."""
        return sum(job.is_heavy for job in self._paused.values())

    @property
    def due(self) -> int:
        """The next block in which a job continues."""
        return min(job.due for job in self._paused.values()) if self._paused else NEVER

    def start(self, name: bytes, work: Callable[[], object], is_heavy: bool) -> None:
        """Start a job in the open block, unless one of that name runs, or no slot is free."""
        if name not in self._paused and not (is_heavy and self.heavy >= HEAVY_SLOTS):
            self._resume(name, _Job(work, is_heavy))

    def resume_due(self) -> bool:
        """Continue the jobs that are due in the open block, and return whether one has ended."""
        if not self._paused:
            return False
        due = {name: job for name, job in self._paused.items() if job.due <= self._chain.number + 1}
        for name, job in due.items():
            del self._paused[name]
            self._resume(name, job)
        return any(job.is_done for job in due.values())

    def kill(self) -> None:
        """End all jobs in the middle of their steps."""
        while self._paused:
            _, job = self._paused.popitem()
            job.kill()

    def allocate(self, task_id: bytes) -> Allocation:
        return _SlowAllocation(self._spend)

    def _resume(self, name: bytes, job: _Job) -> None:
        self._current = job
        try:
            job.resume()
        finally:
            self._current = None
        if not job.is_done:
            self._paused[name] = job

    def _spend(self, matmuls: int) -> None:
        assert self._current is not None, "a worker computes in its turn, which holds up all its tasks"
        if matmuls:
            self._current.pause_until(self._chain.number + 1 + matmuls * self._matmul_blocks)


class _SlowAllocation(Allocation):
    def __init__(self, spend: Spend) -> None:
        super().__init__()
        self._spend = spend

    def backend(self, threads: int) -> Backend:
        return _SlowBackend(super().backend(threads), self._spend)


class _SlowBackend:
    def __init__(self, kernels: Backend, spend: Spend) -> None:
        selftest.check(kernels)  # or the first job of a Python process would spend blocks on it
        self.name = kernels.name
        self._kernels = kernels
        self._spend = spend

    def open(self, placement: Placement, types: Sequence[TensorType]) -> Machine:
        return cast(Machine, _SlowMachine(self._kernels.open(placement, types), placement, self._spend))

    def open_together(self, programs: Sequence[Placed]) -> list[Machine]:
        opened = zip(self._kernels.open_together(programs), programs, strict=True)
        return [cast(Machine, _SlowMachine(machine, placement, self._spend)) for machine, (placement, _) in opened]


class _SlowMachine:
    def __init__(self, machine: Machine, placement: Placement, spend: Spend) -> None:
        self._machine = machine
        self._schedule = placement.schedule
        self._spend = spend

    def __getattr__(self, name: str) -> Any:
        return getattr(self._machine, name)

    def run(self, first: int, last: int, step: int) -> None:
        self._spend(sum(instruction.op == "matmul" for instruction in self._schedule[first:last]))
        self._machine.run(first, last, step)
