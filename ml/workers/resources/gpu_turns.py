"""A task's init program and its training program take turns on the GPU, so that one reservation serves both.

Before one opens, the other's executors free their buffers. No state is lost by that, because nothing may count on a
resident state between two computations (`Allocation.run`).

Only a solver that recomputes lost states during a dispute has two computations of a task at once. Then the training
program waits for the init program, which has one step. The init program cannot wait for a training, and uses the CPU.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from weakref import WeakSet

from solvent.ml.exact.step_executor import StepExecutor


class GpuTurns:
    """Which of a task's two programs may have buffers on its GPU. Mutable; any thread may use it."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._init_executors: WeakSet[StepExecutor] = WeakSet()
        self._training_executors: WeakSet[StepExecutor] = WeakSet()
        self._is_init_turn = False
        self._computing: set[threading.Thread] = set()
        self._waiting: set[threading.Thread] = set()
        """The computing threads that wait to train. They have no use for either program's buffers meanwhile."""

    def add(self, executor: StepExecutor, is_init: bool) -> None:
        """Have an executor free its buffers whenever the other program's turn begins."""
        with self._changed:
            (self._init_executors if is_init else self._training_executors).add(executor)

    @contextmanager
    def computing(self) -> Iterator[None]:
        """Keep other threads from freeing the buffers that this one uses."""
        thread = threading.current_thread()
        with self._changed:
            is_nested = thread in self._computing
            self._computing.add(thread)
        try:
            yield
        finally:
            if not is_nested:
                with self._changed:
                    self._computing.remove(thread)
                    self._changed.notify_all()

    def take_for_init(self) -> bool:
        """Begin the init program's turn, unless another thread may be training. Return whether it has the turn."""
        with self._changed:
            if not self._is_init_turn and self._computing <= {threading.current_thread()}:
                for executor in self._training_executors:
                    executor.release()
                self._is_init_turn = True
            return self._is_init_turn

    def take_for_training(self) -> None:
        """Begin the training program's turn, once no other thread may be running the init program."""
        thread = threading.current_thread()
        with self._changed:
            self._waiting.add(thread)
            try:
                self._changed.wait_for(lambda: not self._is_init_turn or self._computing <= self._waiting)
            finally:
                self._waiting.remove(thread)
            if self._is_init_turn:
                for executor in self._init_executors:
                    executor.release()
                self._is_init_turn = False
                self._changed.notify_all()
