"""`PaidParts`: what a trainer's replay gets from a run on the network.

`division` decides whether each part is a task, which is submitted only when the loop asks for it, or all are one.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.following import fetch_losses
from solvent.ml.backend.trained_state import TrainedState
from solvent.ml.backend.training import Parts
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop, UnsupportedTrainer
from solvent.ml.submitter.accounting.journal import EntryState
from solvent.ml.submitter.engine.evidence import read_saved_losses
from solvent.ml.submitter.plan import CheckpointStops, Stops
from solvent.ml.submitter.retry import patiently
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.reported_metrics import fetch_metrics
from solvent.ml.submitter.train_call.call import PaidCall
from solvent.ml.submitter.train_call.model_origin import forgetting_loads_on_error
from solvent.ml.submitter.train_call.rounds import await_round, follow_round
from solvent.ml.submitter.train_call.trainers.deleted_states import restore_state
from solvent.ml.submitter.train_call.trainers.kept_states import KeptStates
from solvent.ml.submitter.train_call.trainers.replayed_weights import ReplayedWeights
from solvent.ml.submitter.train_call.trainers.trainer_checkpoints import Position
from solvent.ml.submitter.train_call.trainers.unsettled_parts import UnsettledParts
from solvent.ml.submitter.train_call.training_bar import TrainingBar
from solvent.ml.training.checkpoints.metric_log import MetricTable
from solvent.ml.training.tensors import Tensors
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks.storage import RETENTION
from solvent.text.terminal import print_line

SPARSE = (
    "The solver reported the loss of only some steps, so each logged loss is that of the nearest one. Every step's "
    f"loss is kept for {RETENTION:,} blocks."
)
UNKNOWN_LOSS = (
    "a callback monitors {name}, but the network does not have the loss of every step, which is kept for "
    f"{RETENTION:,} blocks: monitor a metric of the validation"
)
PAID = """\
The run {name!r} has paid for {paid:,} of {updates:,} updates, without any change that a hook makes. The model is \
reset to the start of the call.
- To get those weights, once their task has settled: solvent task result 0x{task} --folder FOLDER
- To train on with a change, load them, make the change, and call solvent.train with a new trainer for the rest.
- To finish without it, take it out of the hook, keep the hook, and repeat the call: nothing is paid twice."""


def _explain_payment(error: Exception, run: Run) -> None:
    """Add to an error of the replay how to get what the run has paid for, if anything, and how to continue."""
    submitted = (entry for entry in run.journal.entries if entry.state is EntryState.SUBMITTED)
    paid_entries = [entry for entry in submitted if not entry.is_dropped]
    if not paid_entries:
        return
    latest = paid_entries[-1]
    update_ends = run.builder.bundle.update_ends
    paid_updates = len(update_ends)
    if isinstance(run.plan, Stops) and not isinstance(run.plan, CheckpointStops):
        paid_updates = bisect_right(update_ends, run.plan.steps[latest.round])
    error.add_note(PAID.format(name=run.name, paid=paid_updates, updates=len(update_ends), task=latest.task.hex()))


@dataclass(frozen=True)
class _Part:
    """The updates up to one ``stop`` of the loop. They follow ``first_step`` of the run's schedule."""

    index: int
    """Its position among all parts of the run, also those before a checkpoint."""
    round_number: int
    stop: int
    first_step: int
    last_step: int
    steps: Mapping[int, int]
    """As in `ReplayedWeights`."""


class PaidParts(Parts):
    """Trains the next part of a run whenever the library's loop needs it. Mutable."""

    _part: _Part
    """The latest part."""

    def __init__(self, call: PaidCall, loop: LibraryLoop, start: Position) -> None:
        self._loaded_parts = 0
        self._call = call
        self._loop = loop
        self._start = start
        loop.end_parts_at(start.list_stops())
        self._bar = TrainingBar(start.run.name, start.run.builder.bundle.update_ends)
        self._has_reported_sparse_losses = False
        self._has_reported_replay = False
        self._replayed: ReplayedWeights | None = None
        """The states within the latest part."""
        self._metrics: MetricTable | None = None
        """What the steps of the latest part's task have reported."""
        self._unsettled = UnsettledParts(start.run, self._bar)
        self._kept = KeptStates(start.run, loop.read_keep_policy()) if isinstance(start.run.plan, Stops) else None
        if self._kept:
            self.history = self._kept

    @contextmanager
    def running(self) -> Iterator[None]:
        with forgetting_loads_on_error(self._loop.model), closing(self._unsettled):
            try:
                yield
            except Exception as error:
                # Solvent's other errors say themselves how the run continues.
                if isinstance(error, UnsupportedTrainer) or not isinstance(error, SolventError):
                    _explain_payment(error, self._start.run)
                raise
            self._unsettled.finish()
            if self._kept:
                self._kept.prune()

    def advance(self, update: int) -> None:
        """Wait for the part that ends after an update. If that is a task of its own, this pays for it."""
        loop = self._loop
        run = self._start.run
        self._replayed = None  # which frees its states

        part = self._part = self._locate_part(update)
        has_tasks = isinstance(run.plan, Stops) and not isinstance(run.plan, CheckpointStops)
        if has_tasks:
            label = f"part {part.index + 1} of {self._start.parts + len(loop.stops)}"
            earlier_tasks = {entry.name for entry in run.journal.entries if entry.round < part.round_number}
            self._bar.begin_task(part.first_step, label, earlier_tasks)
        self._unsettled.check()
        if self._kept:
            self._kept.prune()
        await_round(run, part.round_number, self._bar, self._unsettled.validate)
        finished = run.journal.rounds[part.round_number].ranking[0]
        if finished.job.is_interim or (has_tasks and update != loop.stops[-1]):
            self._bar.clear()  # the trainer prints its logs now, and the bar continues below them
        if self._kept:
            self._kept.begin(part.index)
        if self.history.is_skipped:  # the trainer still logs its losses
            self._unsettled.note_loaded(part.round_number, finished)
        self._loaded_parts += 1

    def read_losses(self) -> Sequence[float]:
        loop, run, part = self._loop, self._start.run, self._part
        finished = run.journal.rounds[part.round_number].ranking[0]
        program = run.builder.bundle.programs.first
        self._metrics = patiently(run.client, lambda: fetch_metrics(run.client, finished.task, program))
        _, *task_steps = part.steps.values()
        losses, is_complete = read_losses(run.client, finished.task, task_steps)
        if not is_complete and loop.monitored_loss:
            raise UnsupportedTrainer(UNKNOWN_LOSS.format(name=loop.monitored_loss))
        if not is_complete and not self._has_reported_sparse_losses:
            self._has_reported_sparse_losses = True
            print_line(SPARSE)
        return losses

    def read_reports(self, update: int) -> list[Tensors]:
        if self._metrics is None:
            return []
        steps = self._part.steps
        return [self._metrics.read(step) for step in range(steps[update] + 1, steps[update + 1] + 1)]

    def _locate_part(self, stop: int) -> _Part:
        start = self._start
        position = self._loop.stops.index(stop)
        first_update = [0, *self._loop.stops][position]
        steps_after = [0, *start.run.builder.bundle.update_ends]
        steps = steps_after[start.updates + first_update : start.updates + stop + 1]
        is_one_task = isinstance(start.run.plan, CheckpointStops)
        steps_before_task = 0 if is_one_task else steps[0]
        return _Part(
            index=start.parts + position,
            round_number=0 if is_one_task else start.parts + position,
            stop=stop,
            first_step=steps[0],
            last_step=steps[-1],
            steps={update: step - steps_before_task for update, step in enumerate(steps, first_update)},
        )

    def _open_part(self) -> ReplayedWeights:
        """Return the states of the latest part, and read its result unless that has been done."""
        if self._replayed is not None:
            return self._replayed
        run = self._start.run
        part = self._part
        finished = run.journal.rounds[part.round_number].ranking[0]
        if self._kept:
            restore_state(run, part.round_number)
            run.builder.release(run.journal.rounds[: part.round_number + 1])  # a repeated call reads them all
        trained = follow_round(run, part.round_number, self._bar)
        if part.last_step in finished.job.checkpoints:
            trained = run.read_checkpoint(finished, part.last_step)
        self._replayed = ReplayedWeights(run, self._loop, part.round_number, part.steps, trained)
        return self._replayed

    def load(self, update: int) -> None:
        part = self._part
        trained = self._open_part().result
        finished = self._start.run.journal.rounds[part.round_number].ranking[0]
        if part.last_step in finished.job.checkpoints:
            self._call.load_checkpoint(trained, part.last_step, self._loop.optimizer, update)
        else:
            self._call.load(trained, self._loop.optimizer, update)
        if self._kept:
            self._kept.note_loaded()
        self._unsettled.note_loaded(part.round_number, finished)

    def state_at(self, update: int, caller: str) -> TrainedState:
        replayed = self._open_part()
        if update == self._part.stop:
            return replayed.result
        if not self._has_reported_replay:
            replayed.validate(update, caller)
            self._has_reported_replay = True
            print_line(replayed.describe_cost(update, caller))
        if self._kept:
            self._kept.note_replayed()
        return replayed.state_at(update)

    def keep(self, checkpoint: Path | None) -> None:
        self._unsettled.before_save(checkpoint)

    def settle(self) -> None:
        self._unsettled.settle()

    def describe_early_stop(self) -> str:
        """Return the sentence, after a space, that says where the loop has stopped; empty if it ran to its end."""
        total = len(self._loop.stops)
        return f" It stopped after {self._loaded_parts:,} of {total:,} parts." if self._loaded_parts < total else ""


def read_losses(client: Client, task_id: bytes, steps: Sequence[int]) -> tuple[list[float], bool]:
    """Return the loss of each of a task's ``steps``, counted from 1, and whether the network has all of them.

    A step without a loss gets that of the nearest step with one, or NaN if there is none.
    """
    reported: dict[int, float] = {}
    with suppress(RpcFailed):  # a node without an index
        reported = read_saved_losses(task_id) or patiently(client, lambda: fetch_losses(client, task_id))
    reported_steps = sorted(reported)

    def find_nearest_loss(step: int) -> float:
        if not reported_steps:
            return math.nan
        index = bisect_left(reported_steps, step)
        neighbours = reported_steps[max(index - 1, 0) : index + 1]
        nearest = min(neighbours, key=lambda neighbour: abs(neighbour - step))
        return reported[nearest]

    is_complete = all(step in reported for step in steps)
    return [find_nearest_loss(step) for step in steps], is_complete
