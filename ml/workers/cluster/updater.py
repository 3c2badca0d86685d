"""The solver's side of a split step: it holds the state, and applies each step's gradients to it in order."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from solvent.ml.exact.backend import copy_array
from solvent.ml.exact.executor import Executor
from solvent.ml.training.replay import State, StepRunner
from solvent.ml.training.tensors import Tensors, has_nan
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.ml.workers.cluster.split import Split, flatten, unflatten


class Updater:
    """Runs `Split.accumulate` and `Split.update` on the inputs of the whole steps' ``runner``. Mutable.

    :param splits: that of each of the runner's programs.
    """

    def __init__(self, splits: Sequence[Split], runner: StepRunner) -> None:
        self._splits = splits
        self._split = splits[0]
        """It stands for all in the names and types of the state."""
        self._runner = runner
        programs = {program.root: program for split in splits for program in (split.accumulate, split.update)}
        self.executors = {root: Executor(program, recompute=False) for root, program in programs.items()}
        self.is_update = runner.scalars[:, runner.job.scalar_names.index(self._split.gate)] > 0
        """For each step, whether its gate is positive."""
        self._state: Tensors = {}
        """Each tensor as it was loaded, or as a view into the executor that wrote it last."""
        self._has_loaded_nan = False

    def load(self, state: State) -> None:
        """Make a state the resident one. Its arrays are never written."""
        self._state = {self._split.names[name]: array for name, array in state.items()}
        # A closed gate still makes NaNs canonical, and so may change the weights' bits in the first step.
        self._has_loaded_nan = has_nan({name: self._state[name] for name in self._split.gated})

    def list_steps_with_these_weights(self, first: int, end: int) -> range:
        """Return the steps that read the present weights, from the next one, ``first``, up to ``end`` at most."""
        last = next((number for number in range(first, end) if self._changes_weights(number)), end - 1)
        return range(first, last + 1)

    def copy_weights(self) -> np.ndarray:
        """Return `Split.weights` in one buffer."""
        return flatten(self._state, self._split.weights)

    def get_frozen(self) -> Tensors:
        """Return the frozen tensors that `Split.compute_gradients` reads."""
        names = (name for name, _, _ in self._split.compute_gradients.start_state)
        return {name: self._state[name] for name in names if name in self._split.frozen}

    def advance(self, number: int, gradients: np.ndarray) -> Tensors:
        """Finish step ``number`` with its `Split.gradients` in one buffer, and return its metrics."""
        split = self._splits[self._runner.steps.index_at(number)]
        program = split.update if self._changes_weights(number) else split.accumulate
        executor = self.executors[program.root]
        step = self._runner.describe(self._state | unflatten(gradients, split.gradients), number)
        executor.load(step.state)
        metrics = executor.advance(step.job, number, step.batch, step.scalars)
        unchanged = find_untouched(program)
        self._state |= {name: view for name, view in executor.view_state().items() if name not in unchanged}
        self._has_loaded_nan = False
        return metrics

    def state(self, room: Tensors | None = None) -> Tensors:
        """Copy the resident state, into the arrays of ``room`` where it has them. Frozen tensors are not copied."""
        state = {}
        for name, own_name in self._split.names.items():
            state[name] = self._state[own_name]
            if own_name not in self._split.frozen:
                array = room.get(name) if room else None
                state[name] = copy_array(state[name], array if array is not None and array.flags.writeable else None)
        return state

    def release(self) -> None:
        """Free the buffers, and with them the resident state."""
        self._state = {}
        for executor in self.executors.values():
            executor.release()

    def _changes_weights(self, number: int) -> bool:
        return self._has_loaded_nan or bool(self.is_update[number])
