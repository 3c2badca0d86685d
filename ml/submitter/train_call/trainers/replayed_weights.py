"""`ReplayedWeights`: the weights in the middle of a task, for a hook that reads them there.

The task's steps run again on this machine, with the exact kernels, so the hook gets the solver's bits.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property, partial

from solvent.ml.capture.frontends.trainers.loop import LibraryLoop, UnsupportedTrainer
from solvent.ml.submitter.outputs.checkpoints import TaskCheckpoints
from solvent.ml.submitter.retry import patiently
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import Trained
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
    """Returns the state after any update of one part. Mutable.

    ``steps`` has, for the update before the part and for each of its own, the number of the task's steps up to there.
    """

    run: Run
    loop: LibraryLoop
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

    def state_at(self, update: int) -> Trained:
        """Return the state after an update."""
        if update == max(self.steps):
            return self.result
        return replace(self.result, state=patiently(self.run.client, partial(self._replay, self.steps[update])))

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
