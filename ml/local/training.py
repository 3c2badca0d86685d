"""`LocalTraining`: the updates of one call, in one `LocalRun`.

The run makes each update when a trainer's loop reaches it. So logs appear as they do in the library's own loop, and a
callback that reads the weights finds them computed.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, redirect_stdout, suppress
from pathlib import Path
from typing import IO, Any, cast

from torch.optim import Optimizer

from solvent.ml.backend.call import Call
from solvent.ml.backend.objects.digests import digest_weight_roots
from solvent.ml.backend.trained_state import TrainedState
from solvent.ml.backend.training import Parts, Training
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.local.folders import LocalResult
from solvent.ml.local.run import LocalRun
from solvent.ml.local.stored_runs import Stop, store_run, write_stop
from solvent.ml.progress import interrupting, stage
from solvent.ml.training.checkpoints.metric_log import select_reports
from solvent.ml.training.tensors import Tensors
from solvent.text.terminal import print_line


class LocalTraining(Training):
    """The last updates of a ``run``, or all of them. Mutable.

    :param ancestors: the tasks that the run continues, the oldest first.
    :param earlier_updates: the updates of the run before the checkpoint that a trainer resumes from.
    :ivar stops: The states that were loaded, by the digest of the model's weights there.
    :ivar has_saved: Whether the trainer has saved a checkpoint of the run.
    """

    def __init__(self, call: Call, run: LocalRun, ancestors: Sequence[LocalResult], earlier_updates: int = 0) -> None:
        self.call = call
        self.run = run
        self.settled_differences = {kind for kind, _ in run.bundle.refusals}
        self.stops: dict[str, Stop] = {}
        self.has_saved = False
        self._ancestors = ancestors
        self._earlier_updates = earlier_updates

    def complete(self) -> TrainedState:
        with self.run.showing_progress():
            return TrainedState(self.run.id, self.run.finish().state, self.run.bundle)

    @stage("loading the weights")
    def load(self, trained: TrainedState, optimizer: Optimizer, updates: int) -> None:
        loaded = self.call.load_state(trained, optimizer, updates)
        weights = digest_weight_roots(self.call.model, loaded.roots)
        self.stops[weights] = Stop(self._earlier_updates + updates, loaded.optimizer)

    def divide(self, loop: LibraryLoop) -> Parts:
        loop.end_parts_at(loop.optional_stops)  # they cost nothing here
        return LocalParts(self, loop)

    def report(self, updates: int, scores: str = "") -> None:
        print_line(f"The model is trained and loaded, after {updates:,} updates on this machine{scores}.")

    def count_steps(self, updates: int) -> int:
        """Return the steps of the run up to the end of an update of this call."""
        done = self._earlier_updates + updates
        return self.run.bundle.update_ends[done - 1] if done else 0

    def keep(self, updates: int, checkpoint: Path) -> None:
        """Let a later call resume the run from a checkpoint that the trainer saves after an update of this call."""
        self.run.keep(self.count_steps(updates), checkpoint)
        self.has_saved = True
        for weights, stop in self.stops.items():
            if stop.updates == self._earlier_updates + updates and self.run.saved is not None:
                with suppress(OSError):  # the run has warned
                    write_stop(self.run.saved.folder, weights, stop)
                    store_run(self.run, self._ancestors, self.call.is_private)


class LocalParts(Parts):
    """Trains the updates of one replay. Mutable."""

    is_stepwise = True

    def __init__(self, training: LocalTraining, loop: LibraryLoop) -> None:
        self._training = training
        self._run = training.run
        self._loop = loop
        self._stops = set(loop.stops)
        self._has_users_code = loop.may_alter_model()
        self._update = 0
        self._loss = 0.0
        self._previous: dict[int, Tensors] = {}
        """The state before the update that the loop is in, by its number of updates."""

    @contextmanager
    def running(self) -> Iterator[None]:
        """Show the progress, and erase its line whenever the trainer prints its logs."""
        with self._run.showing_progress(), redirect_stdout(cast(IO[str], _InterruptingStream(sys.stdout))):
            yield

    def advance(self, update: int) -> None:
        step = self._training.count_steps(update)
        self._previous = {}
        if self._has_users_code and not self._run.has_metrics(step):  # a hook may read the weights before the step
            self._previous[update - 1] = self._run.state_at(self._training.count_steps(update - 1))
        self._loss = self._run.metrics_of(step)["loss"].item()
        self._update = update

    def load(self, update: int) -> None:
        state = self._run.stop_at(self._training.count_steps(update))
        self._training.load(TrainedState(self._run.id, state, self._run.bundle), self._loop.optimizer, update)

    def read_losses(self) -> Sequence[float]:
        return [self._loss]

    def read_reports(self, update: int) -> list[Tensors]:
        steps = range(self._training.count_steps(update) + 1, self._training.count_steps(update + 1) + 1)
        return [select_reports(self._run.metrics_of(step)) for step in steps]

    def state_at(self, update: int, caller: str) -> TrainedState:
        state = self._previous.get(update) or self._run.state_at(self._training.count_steps(update))
        return TrainedState(self._run.id, state, self._run.bundle)

    def keep(self, checkpoint: Path | None) -> None:
        if checkpoint is not None and self._update in self._stops:
            self._training.keep(self._update, checkpoint)

    def settle(self) -> None:
        """Return at once, since nobody refutes what this machine has computed."""


class _InterruptingStream:
    def __init__(self, stream: IO[str]) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        with interrupting():
            return self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
