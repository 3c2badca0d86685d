"""Training in calls of one segment each, so that a machine that dies loses only the steps since the last checkpoint."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from solvent.ml.training.replay import State, StepRunner, keep_unchanged
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.resources.compute import Allocation
from solvent.ml.workers.resources.tolerant_runner import TolerantRunner


class SegmentRunner:
    """A `Runner` that computes all steps up to the next checkpoint in one call. Mutable. It has a state only at
    checkpoints."""

    def __init__(self, allocation: Allocation, runner: StepRunner | TolerantRunner, checkpoints: Sequence[int]) -> None:
        self._allocation = allocation
        self._runner = runner
        self._checkpoints = checkpoints
        self.load({})

    def load(self, state: State) -> None:
        self._state = dict(state)
        self._metrics = deque[Tensors]()

    def advance(self, number: int) -> Tensors:
        if not self._metrics:
            next_checkpoint = next(step for step in self._checkpoints if step > number)
            steps = range(number, next_checkpoint)
            self._state, self._metrics = self._allocation.run(train_steps, self._runner, self._state, steps)
        return self._metrics.popleft()

    def state(self, room: Tensors | None = None) -> Tensors:
        assert not self._metrics, "a state exists only at a checkpoint"
        return dict(self._state)


def train_steps(runner: StepRunner | TolerantRunner, start: State, steps: range) -> tuple[Tensors, deque[Tensors]]:
    """Return the state after these steps, and the metrics of each."""
    runner.load(start)
    metrics = deque(runner.advance(number) for number in steps)
    program = runner.steps.first if isinstance(runner, StepRunner) else runner.checked
    return runner.state(keep_unchanged(program, start, len(steps))), metrics
