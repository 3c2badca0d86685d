"""Training and replaying without recomputation, in memory that no task has reserved.

A small worker reserves no memory for a large task's activations (`solvent.ml.workers.resources.activations`), since it
could then have to decline other tasks. While none needs that memory, a solver borrows it for a training,
and a verifier for a full audit.
"""

from __future__ import annotations

from dataclasses import replace

from solvent.machine.resources import available_memory
from solvent.ml.exact.spare_memory import compute_spare_memory
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.training.replay import ExactRunner, State, StepRunner
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.resources.activations import list_keeping, measure_arena
from solvent.ml.workers.resources.compute import CPU
from solvent.ml.workers.service.session import Session


class KeptActivations:
    """One job's borrowed memory for a task's activations. Mutable; the job must `close` it.

    Memory goes back to others only between two steps, so the job must also close it before it waits for a download.
    """

    def __init__(self, session: Session, task_inputs: TaskInputs) -> None:
        self._session = session
        self._task_inputs = task_inputs
        self._runner: ExactRunner | None = None

    def borrow_runner(self) -> ExactRunner:
        """Return a runner with the results of the task's trainer, which is faster if there is memory to borrow.

        It is the same one until `close`.
        """
        if self._runner is None:
            self._runner = _borrow_runner(self._session, self._task_inputs) or self._task_inputs.trainer
        return self._runner

    def close(self) -> None:
        """Give back what is borrowed."""
        if isinstance(self._runner, _BorrowingRunner):
            self._runner.give_back()
        self._runner = None


def _borrow_runner(session: Session, task_inputs: TaskInputs) -> _BorrowingRunner | None:
    programs = task_inputs.steps.programs
    reserved = task_inputs.schedules
    is_on_own_cpu = session.cluster is None and task_inputs.allocation.device == CPU
    if not reserved or not is_on_own_cpu or session.compute.has_dispute:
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
    # The task has touched little of its own reservation yet, so that still counts as available.
    if task_inputs.allocation.memory + extra > available_memory():
        return None
    runner = _BorrowingRunner(session, replace(task_inputs, schedules=keeping).trainer, task_inputs.trainer, extra)
    if not session.reservations.borrow(extra):
        return None
    task_inputs.trainer.executor.release()
    return runner


class _BorrowingRunner:
    """Computes with ``keeping``, and from the step at which others need its memory with ``recomputing``. Mutable."""

    def __init__(self, session: Session, keeping: StepRunner, recomputing: StepRunner, borrowed: int) -> None:
        self._session = session
        self._current = keeping
        self._recomputing = recomputing
        self._borrowed = borrowed
        self.steps = keeping.steps

    @property
    def executor(self) -> StepExecutor:
        return self._current.executor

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
