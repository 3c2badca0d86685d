"""`ReplayedWeights`: the weights in the middle of a task, for a hook that reads them there.

The task's steps run again on this machine, with the exact kernels, so the hook gets the solver's bits.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property, partial
from typing import Any

import torch
from torch import Tensor

from solvent.ml.backend.objects.optimizer_state import load_optimizer, without_state
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop, UnsupportedTrainer
from solvent.ml.capture.optim.initial_state import ParameterState
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.submitter.outputs.checkpoints import TaskCheckpoints
from solvent.ml.submitter.retry import patiently
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import Trained, load_weights
from solvent.ml.submitter.train_call.trainers.deleted_states import restore_state
from solvent.ml.training.tensors import Tensors
from solvent.runtime.pallets import tasks

COST = (
    "{caller} reads the weights after update {update:,}, in the middle of a task, so this machine's CPU trains up to "
    "there too, from the nearest checkpoint. With frequent reads, that repeats all {updates:,} updates locally. To "
    "avoid it, end a task wherever they are read, with {setting}."
)
NOT_EXACT = (
    "{caller} reads the weights after update {update:,}, in the middle of a task, but this machine cannot reproduce "
    "those of a tolerant task: use exact mode, or end a task there with {setting}"
)


@dataclass
class ReplayedWeights:
    """Loads the state after any update of one part. Mutable.

    ``steps`` has, for the update before the part and for each of its own, the number of the task's steps up to there.
    """

    run: Run
    loop: LibraryLoop
    carried: Mapping[str, ParameterState]
    """The optimizer's state at the start of the call."""
    round_number: int
    steps: Mapping[int, int]
    result: Trained
    """The state at the end of the part."""

    def validate(self, update: int, caller: str) -> None:
        """Raise `UnsupportedTrainer` unless the replay gives the solver's weights."""
        if self.run.request.mode != tasks.EXACT:
            raise UnsupportedTrainer(NOT_EXACT.format(caller=caller, update=update, setting=self.loop.stop_setting))

    def describe_cost(self, update: int, caller: str) -> str:
        """Return the line that gives the cost of replaying, and the setting that avoids it."""
        return COST.format(caller=caller, update=update, updates=self.loop.stops[-1], setting=self.loop.stop_setting)

    def load(self, update: int) -> None:
        """Write the state after an update into the tensors of the model and the optimizer."""
        trained = self.result
        if update != max(self.steps):
            state = patiently(self.run.client, partial(self._replay, self.steps[update]))
            trained = replace(trained, state=state)
        load_in_place(trained, self.loop, self.carried, update)

    def _replay(self, steps: int) -> Tensors:
        return self._checkpoints.replay(self._checkpoints.first_step + steps)

    @cached_property
    def _checkpoints(self) -> TaskCheckpoints:
        builder = self.run.builder
        rounds = self.run.journal.rounds
        finished = rounds[self.round_number].ranking[0]
        final = builder.read_end(finished)
        if self.round_number == 0:
            return builder.open_checkpoints(final)
        restore_state(self.run, self.round_number - 1)
        start = builder.read_end(rounds[self.round_number - 1].ranking[0])
        assert self.result.bundle is not None  # that of a cut part has only its own batches
        return TaskCheckpoints(self.run.client, finished.task, self.result.bundle, final.end, start.end)


def load_in_place(trained: Trained, loop: LibraryLoop, carried: Mapping[str, ParameterState], update: int) -> None:
    """Write the state after an ``update`` into a loop's tensors. ``carried`` is the optimizer's before the first."""
    model = unwrap(loop.model)
    load_weights(trained, model)

    # The hook may hold one of the optimizer's tensors already, so they are written to, and not replaced.
    optimizer = loop.optimizer
    with without_state(optimizer):
        load_optimizer(optimizer, model, trained, carried, update)
        loaded = optimizer.state
    for name, parameter in model.named_parameters():
        if parameter in loaded:
            _overwrite(optimizer.state[parameter], loaded[parameter])
        elif name not in carried:  # it has had no gradient yet
            for value in optimizer.state.get(parameter, {}).values():
                if isinstance(value, Tensor):
                    value.zero_()


def _overwrite(state: dict[str, Any], values: Mapping[str, Any]) -> None:
    for key, value in values.items():
        if isinstance(state.get(key), Tensor):
            with torch.no_grad():
                state[key].copy_(value)
        else:
            state[key] = value
