"""Training without recomputation, in memory that no task has reserved.

A small worker reserves no memory for a large task's activations (`solvent.ml.workers.resources.activations`), since it
could then have to decline other tasks. While none needs that memory, its solver borrows it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from solvent.machine.resources import available_memory
from solvent.ml.exact.spare_memory import compute_spare_memory
from solvent.ml.training.replay import Runner, State, StepRunner
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.resources.activations import list_keeping, measure_arena
from solvent.ml.workers.resources.compute import CPU
from solvent.ml.workers.service.session import Session


@contextmanager
def keeping_activations(session: Session, task_inputs: TaskInputs) -> Iterator[Runner]:
    """Yield a runner with the results of the task's trainer, which is faster if there is memory to borrow."""
    runner = _borrow_runner(session, task_inputs)
    if runner is None:
        yield task_inputs.trainer
        return
    try:
        yield runner
    finally:
        runner.give_back()


def _borrow_runner(session: Session, task_inputs: TaskInputs) -> _BorrowingRunner | None:
    programs = task_inputs.steps.programs
    reserved = task_inputs.schedules
    if not reserved or task_inputs.allocation.device != CPU or session.compute.has_dispute:
        return None
    reserved_gas = sum(schedule.gas for schedule in reserved)
    recomputes = reserved_gas > sum(program.gas for program in programs)
    if not recomputes or not compute_spare_memory(session.reservations.limits.memory):
        return None
    keeping = list_keeping(programs, reserved)
    if sum(schedule.gas for schedule in keeping) >= reserved_gas:
        return None
    # Changing runners takes a copy of the state.
    state_copy = sum(kind.bytes for _, _, kind in task_inputs.program.state) - keeping[0].read_only
    extra = max(measure_arena(keeping) - measure_arena(reserved), 0) + max(state_copy, 0)
    # The task has not touched its own reservation yet, so that still counts as available.
    if task_inputs.allocation.memory + extra > available_memory():
        return None
    runner = _BorrowingRunner(session, replace(task_inputs, schedules=keeping).trainer, task_inputs.trainer, extra)
    if not session.reservations.borrow(extra):
        return None
    task_inputs.trainer.executor.release()
    return runner


class _BorrowingRunner:
    """Trains with ``keeping``, and from the step at which others need its memory with ``recomputing``. Mutable."""

    def __init__(self, session: Session, keeping: StepRunner, recomputing: StepRunner, borrowed: int) -> None:
        self._session = session
        self._current = keeping
        self._recomputing = recomputing
        self._borrowed = borrowed

    def load(self, state: State) -> None:
        if self._must_give_back():
            self.give_back()
        self._current.load(state)

    def advance(self, number: int) -> Tensors:
        if self._must_give_back():
            state = self._current.state()
            self.give_back()
            self._current.load(state)
        return self._current.advance(number)

    def state(self, room: Tensors | None = None) -> Tensors:
        return self._current.state(room)

    def give_back(self) -> None:
        """Free the borrowed memory, and with it the resident state."""
        if self._current is not self._recomputing:
            self._current.executor.release()
            self._current = self._recomputing
            self._session.reservations.give_back(self._borrowed)

    def _must_give_back(self) -> bool:
        if self._current is self._recomputing:
            return False
        return self._session.reservations.is_overdrawn or self._session.compute.has_dispute
