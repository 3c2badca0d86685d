"""`PaidTraining`: the updates of one call, in a `Run` on the network."""

from __future__ import annotations

from torch.optim import Optimizer

from solvent.ml.backend.trained_state import TrainedState
from solvent.ml.backend.training import Parts, Training
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.submitter.errors import NothingTrained
from solvent.ml.submitter.plan import ONLY_VARIANT
from solvent.ml.submitter.train_call.call import PaidCall
from solvent.ml.submitter.train_call.confirmation import describe_cost
from solvent.ml.submitter.train_call.rounds import follow_round
from solvent.ml.submitter.train_call.trainers.paid_parts import PaidParts
from solvent.ml.submitter.train_call.trainers.trainer_checkpoints import Position
from solvent.ml.submitter.train_call.training_bar import TrainingBar
from solvent.ml.training import compiler_version
from solvent.ml.training.differences import Kind
from solvent.text.terminal import print_line
from solvent.text.user_warnings import warn_user

UNCHANGED = "so nothing was trained or paid. Pass advance=True to train further with each call, as in a loop of epochs"


class PaidTraining(Training):
    """A run from the position where a call begins in it. Mutable."""

    def __init__(self, call: PaidCall, start: Position) -> None:
        self._call = call
        self._start = start
        self._run = run = start.run
        self._parts: PaidParts | None = None
        if run.journal.compiler_version == compiler_version.CURRENT:
            self.settled_differences = {kind for kind, _ in run.builder.bundle.refusals}
        else:  # another release has paid for it
            self.settled_differences = set(Kind)
        call.warn_of_replaced_seed()

    def complete(self) -> TrainedState:
        builder = self._run.builder
        steps = builder.schedules[ONLY_VARIANT]  # the only task may train a part of its schedule
        update_ends = [end - steps.start for end in builder.bundle.update_ends if steps.start < end <= steps.stop]
        return follow_round(self._run, 0, TrainingBar(self._run.name, update_ends))

    def load(self, trained: TrainedState, optimizer: Optimizer, updates: int) -> None:
        self._call.load(trained, optimizer, updates)

    def divide(self, loop: LibraryLoop) -> Parts:
        self._parts = PaidParts(self._call, loop, self._start)
        return self._parts

    def report(self, updates: int, scores: str = "") -> None:
        """Print the cost, and point out ``advance`` if a call without it got a model that held its result already."""
        call, run = self._call, self._run
        early_stop = self._parts.describe_early_stop() if self._parts else ""
        print_line(f"{run.name!r} is trained and loaded. {describe_cost(run)}{scores}.{early_stop}")
        if not call.advances and call.loaded_tasks[-1] in call.origin.tasks:
            warn_user(f"the model already held the result of {run.name!r}, {UNCHANGED}", NothingTrained)
