"""`LocalParts`: what a trainer's replay gets from a local run.

The run makes each update when the loop reaches it. So logs appear as they do in the library's own loop, and a callback
that reads the weights finds them computed.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, redirect_stdout
from pathlib import Path
from typing import IO, Any, cast

from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.local.backend import LocalCall
from solvent.ml.local.run import LocalRun
from solvent.ml.progress import interrupting
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.submitter.train_call.trainers.replayed_weights import load_in_place
from solvent.ml.training.checkpoints.metric_log import select_reports
from solvent.ml.training.tensors import Tensors


class LocalParts:
    """Trains the updates of one replay. Mutable.

    :ivar updates: How many the loop has asked for.
    """

    def __init__(self, call: LocalCall, loop: LibraryLoop, run: LocalRun) -> None:
        self.updates = 0
        self._call = call
        self._loop = loop
        self._run = run
        loop.end_parts_at(loop.optional_stops)  # they cost nothing here
        self._stops = set(loop.stops)
        self._has_users_code = loop.may_alter_model()
        self._previous: dict[int, Tensors] = {}
        """The state before the update that the loop is in, by its number of updates."""

    def replay(self) -> Any:
        """Run the loop with its callbacks, and return what the library does."""
        with self._run.showing_progress(), _printing_above_progress():
            return self._loop.replay(
                self.train_until,
                self._note_saving,
                load_update=self._load_update,
                is_stepwise=True,
                read_reports=self._read_reports,
            )

    def train_until(self, update: int) -> Sequence[float]:
        """Make the next update, and return its loss."""
        step = self._call.count_steps(update)
        self._previous = {}
        if self._has_users_code and not self._run.has_metrics(step):  # a hook may read the weights before the step
            self._previous[update - 1] = self._run.state_at(self._call.count_steps(update - 1))
        loss = self._run.metrics_of(step)["loss"].item()
        self.updates = update
        if update == 1:  # from now on the optimizer has tensors, which a hook can ask for
            self._load(update)
        return [loss]

    def _read_reports(self, update: int) -> list[Tensors]:
        steps = range(self._call.count_steps(update) + 1, self._call.count_steps(update + 1) + 1)
        return [select_reports(self._run.metrics_of(step)) for step in steps]

    def _load(self, update: int) -> None:
        state = self._run.stop_at(self._call.count_steps(update))
        self._call.load(Trained(self._run.id, state, self._run.bundle), self._loop.optimizer, update)

    def _load_update(self, update: int, _: str) -> None:
        if update in self._stops:
            self._load(update)
            return
        state = self._previous.get(update) or self._run.state_at(self._call.count_steps(update))
        load_in_place(Trained(self._run.id, state, self._run.bundle), self._loop, self._call.carried, update)

    def _note_saving(self, checkpoint: Path | None) -> None:
        if checkpoint is not None and self.updates in self._stops:
            self._call.note_saving(self.updates, checkpoint)


@contextmanager
def _printing_above_progress() -> Iterator[None]:
    """Erase the line of the progress whenever this block prints, as the trainer does with its logs."""
    with redirect_stdout(cast(IO[str], _InterruptingStream(sys.stdout))):
        yield


class _InterruptingStream:
    def __init__(self, stream: IO[str]) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        with interrupting():
            return self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
