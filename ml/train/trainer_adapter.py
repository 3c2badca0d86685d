"""`TrainerAdapter`: a ``Trainer`` or a ``LightningModule`` in the stages of `solvent.train`.

Running and loading alternate: the library's own loop evaluates, saves, logs and stops early between its *parts*.
`division` decides whether each part is a task, which is submitted only when the loop asks for it, or all are one.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from typing import Any

from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.following import fetch_losses
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop, UnsupportedTrainer
from solvent.ml.capture.host.garbage import collect_earlier_trainings, collecting_only_new_objects
from solvent.ml.capture.host.saved_objects import restoring_on_error
from solvent.ml.local.backend import TRAINED_LOCALLY, LocalCall
from solvent.ml.local.run import LocalRun
from solvent.ml.local.training import LocalParts
from solvent.ml.submitter.accounting.journal import EntryState
from solvent.ml.submitter.engine.evidence import read_saved_losses
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.plan import CheckpointStops, Stops
from solvent.ml.submitter.retry import patiently
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.reported_metrics import fetch_metrics
from solvent.ml.submitter.train_call.call import LoopStops, TrainingCall, await_round, follow_round
from solvent.ml.submitter.train_call.confirmation import describe_cost
from solvent.ml.submitter.train_call.model_origin import RecordingSeed, forgetting_loads_on_error
from solvent.ml.submitter.train_call.trainers.deleted_states import restore_state
from solvent.ml.submitter.train_call.trainers.kept_states import KeptStates
from solvent.ml.submitter.train_call.trainers.replayed_weights import ReplayedWeights
from solvent.ml.submitter.train_call.trainers.trainer_checkpoints import InterruptedRuns, Position
from solvent.ml.submitter.train_call.trainers.unsettled_parts import UnsettledParts, settle_checkpoints
from solvent.ml.submitter.train_call.training_bar import TrainingBar
from solvent.ml.train.adapter import Adapter, Completed, Resumed
from solvent.ml.train.compilation import read_tried_format
from solvent.ml.train.rollback import resetting_optimizer_on_error, resetting_weights_on_error
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.checkpoints.metric_log import MetricTable
from solvent.ml.training.differences import Difference, Kind
from solvent.ml.training.tensors import Tensors
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.storage import RETENTION
from solvent.text.terminal import print_line

OF_THE_TASK = ("compare", "initial", "matmul", "quick_gelu")
"""The keywords of `solvent.train` that a library's loop leaves open."""
SPARSE = (
    "The solver reported the loss of only some steps, so each logged loss is that of the nearest one. Every step's "
    f"loss is kept for {RETENTION:,} blocks."
)
UNKNOWN_LOSS = (
    "a callback monitors {name}, but the network does not have the loss of every step, which is kept for "
    f"{RETENTION:,} blocks: monitor a metric of the validation"
)
CONTINUED_RUN = "The checkpoint is from an earlier run on this machine. This call adds a task to that run's lineage."
NEW_RUN = (
    "No run that is saved on this machine has the checkpoint's state, so a new run starts from it. A replay will begin "
    "there, and the digest will not be that of an uninterrupted run."
)
STOPPED = "The call has stopped at a hook. If you repeat it, no task is paid twice."
PAID = """\
The run {name!r} has paid for {paid:,} of {updates:,} updates, without any change that a hook makes. The model is \
reset to the start of the call.
- To get those weights, once their task has settled: solvent task result 0x{task} --folder FOLDER
- To train on with a change, load them, make the change, and call solvent.train with a new trainer for the rest.
- To finish without it, take it out of the hook, keep the hook, and repeat the call: nothing is paid twice."""


class TrainerAdapter(Adapter):
    """Records a library's loop, and replays it on the network's results. Mutable."""

    _parts: _PartTrainer | LocalParts
    """What has trained the parts in `run_and_load`."""

    def __init__(self, call: TrainingCall | LocalCall, loop: LibraryLoop, settings: Mapping[str, Any]) -> None:
        """Raise `InvalidRequest` if one of the ``settings`` is the library's to decide."""
        super().__init__(call, default_name=loop.label)
        self._loop = loop
        loop.report_difference = lambda text: self.call.report_difference(Difference(Kind.CALLBACK, text), STOPPED)
        self._resumed_at: Position | None = None
        self._settings = {name: value for name, value in settings.items() if value is not None}
        for name in self._settings:
            if name not in OF_THE_TASK:
                raise InvalidRequest(
                    f"`{name}` is for a plain model; a trainer or a LightningModule has its own: remove it"
                )

    def calling(self) -> AbstractContextManager[None]:
        collect_earlier_trainings()
        return collecting_only_new_objects()

    def keeping_objects(self) -> AbstractContextManager[None]:
        # Later, `_undoing_on_error` resets the weights and the optimizer, and the trainer keeps its logs.
        return restoring_on_error(self._loop.list_objects(), unless=lambda: self._loop.has_loaded)

    def restore(self) -> Resumed | Completed | None:
        loop = self._loop
        checkpoint = loop.find_checkpoint()
        self.call.seed = self.call.seed.following(loop)
        if checkpoint is None:
            self._adopt_seed()
            return None
        if isinstance(self.call, LocalCall):
            self.call.open_interrupted_run(self.describe)  # while the model has its first weights
        else:
            _require_settled(self.call.payer.client, loop, checkpoint)

        self.contexts.enter_context(resetting_weights_on_error(loop.model))
        optimizer_state = loop.load_checkpoint(checkpoint)
        if optimizer_state is None:
            unpaid = "" if isinstance(self.call, LocalCall) else ", and nothing is paid"
            print_line(f"The checkpoint is at the end of the training. It is loaded{unpaid}.")
            result = loop.finish_without_updates()
            self._keep_result()
            return Completed(result)
        if isinstance(self.call, LocalCall):
            return self._resume_locally(self.call, optimizer_state)
        self.call = replace(self.call, has_checkpoint=True)  # this finds the origin of the loaded weights
        self._adopt_seed()

        self.contexts.enter_context(resetting_optimizer_on_error(loop.optimizer))
        interrupted = InterruptedRuns(self.call, loop, self._settings)
        loop.optimizer.load_state_dict(dict(optimizer_state))
        self.journal_extras = interrupted.extras
        return self._resume(interrupted)

    def _resume_locally(self, call: LocalCall, optimizer_state: Mapping[str, Any]) -> Resumed | None:
        """Continue the local run that wrote the loaded checkpoint, if there is one."""
        optimizer = self._loop.optimizer
        self.contexts.enter_context(resetting_optimizer_on_error(optimizer))
        optimizer.load_state_dict(dict(optimizer_state))
        call.note_checkpoint()
        updates_left = call.count_updates_after_checkpoint(optimizer)
        if updates_left:
            objects = self.describe()  # the run has its own batches and program, so this only prepares the replay
            if self._loop.stops[-1] == updates_left:
                return Resumed(call.resume(updates_left), objects)
        print_line(CONTINUED_RUN if call.continue_lineage() else NEW_RUN)
        return None

    def _adopt_seed(self) -> None:
        if self.call.replaced_seed is not None and self.call.script_seed is not None:
            self.contexts.enter_context(self._loop.replacing_seed(self.call.script_seed))

    def _resume(self, interrupted: InterruptedRuns) -> Resumed | None:
        """Reopen the run that wrote the loaded checkpoint, if there is one."""
        if not interrupted.has_candidates:
            return None
        # The run has its own batches and program. This recording only prepares the replay.
        objects = self.describe()
        position = interrupted.resume()
        if position is None:
            self.question = interrupted.question
            return None
        self._resumed_at = position
        return Resumed(position.run, objects)

    def describe(self) -> UserObjects:
        """Record the loop in a dry run. It begins with `LibraryLoop.validate`, which checks settings and callbacks."""
        first_seed = self.call.seed.first
        seed = first_seed if self.call.has_checkpoint else self.call.seed.value
        return UserObjects(self._loop.record(seed, first_seed, self.call.seed.position, **self._settings))

    def list_earlier_seeds(self) -> list[RecordingSeed]:
        call = self.paying_call
        return [replace(call.seed, position=position) for position in call.seed.list_earlier_positions(call.own_name)]

    def read_stops(self) -> LoopStops:
        loop = self._loop
        return LoopStops(loop.stops, sorted(loop.optional_stops - {0}), loop.may_intervene(), loop.read_keep_policy())

    def adopt(self, objects: UserObjects, bundle: Bundle) -> None:
        self._loop.adopt(objects.config)
        if not self._loop.may_alter_model():
            self.call.certified.tried_format = read_tried_format(bundle)

    def run_and_load(self, run: Run | LocalRun, objects: UserObjects) -> Any:
        """Replay the loop with its callbacks. Its `Guard` refuses any update that is not the task's."""
        if isinstance(run, LocalRun):
            assert isinstance(self.call, LocalCall)
            self._parts = LocalParts(self.call, self._loop, run)
            with _undoing_on_error(self._loop):
                return self._parts.replay()

        parts = _PartTrainer(self.paying_call, self._loop, self._resumed_at or Position(run))
        self._parts = parts
        unsettled = parts.unsettled
        with _undoing_on_error(self._loop), closing(unsettled):
            try:
                result = self._loop.replay(
                    parts.train_until,
                    unsettled.before_save,
                    unsettled.settle,
                    parts.load_update,
                    parts.kept,
                    read_reports=parts.read_reports,
                )
            except Exception as error:
                # Solvent's other errors say themselves how the run continues.
                if isinstance(error, UnsupportedTrainer) or not isinstance(error, SolventError):
                    _explain_payment(error, run)
                raise
            unsettled.finish()
            if parts.kept:
                parts.kept.prune()
        return result

    def finish(self, run: Run | LocalRun, objects: UserObjects) -> None:
        if isinstance(self._parts, LocalParts):
            print_line(f"{TRAINED_LOCALLY.format(updates=self._parts.updates)}.")
        elif not isinstance(run, LocalRun):
            _report(run, self._loop, self._parts.loaded_parts)
        self._keep_result()

    def _keep_result(self) -> None:
        """End the contexts that reset model and optimizer on an error. A failed certificate must leave them trained."""
        self.contexts.close()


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


def _require_settled(client: Client, loop: LibraryLoop, checkpoint: Any) -> None:
    """Wait for the proofs behind a checkpoint that an interrupted call wrote. Raises `NoResult` if one is refuted."""
    path = loop.locate_checkpoint(checkpoint)
    if path is None or not path.exists():
        return
    settle_checkpoints(client, path.parent)
    if not path.exists():
        raise NoResult(
            f"{path} had the weights of a refuted proof, and was renamed. Resume from an earlier checkpoint, or repeat "
            "the call without one: no part up to the refuted one is paid again"
        )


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


class _PartTrainer:
    """Trains the next part of a run whenever the library's loop needs it. Mutable."""

    _part: _Part
    """The latest part."""

    def __init__(self, call: TrainingCall, loop: LibraryLoop, start: Position) -> None:
        self.loaded_parts = 0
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
        self.unsettled = UnsettledParts(start.run, self._bar)
        self.kept = KeptStates(start.run, loop.read_keep_policy()) if isinstance(start.run.plan, Stops) else None

    def train_until(self, stop: int) -> Sequence[float]:
        """Load the result of the part that ends after ``stop`` updates, and return the loss of each of its updates."""
        loop = self._loop
        run = self._start.run
        self._replayed = None  # which frees its states

        part = self._part = self._locate_part(stop)
        has_tasks = isinstance(run.plan, Stops) and not isinstance(run.plan, CheckpointStops)
        if has_tasks:
            label = f"part {part.index + 1} of {self._start.parts + len(loop.stops)}"
            earlier_tasks = {entry.name for entry in run.journal.entries if entry.round < part.round_number}
            self._bar.begin_task(part.first_step, label, earlier_tasks)
        self.unsettled.check()
        if self.kept:
            self.kept.prune()
        await_round(run, part.round_number, self._bar, self.unsettled.validate)
        finished = run.journal.rounds[part.round_number].ranking[0]
        if finished.job.is_interim or (has_tasks and stop != loop.stops[-1]):
            self._bar.clear()  # the trainer prints its logs now, and the bar continues below them
        if self.kept:
            self.kept.begin(part.index)
        if not self._is_skipped:
            self._load_result()
        self.unsettled.note_loaded(part.round_number, finished)
        self.loaded_parts += 1

        program = check_bytes(run.builder.bundle.record.train)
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
        """Return what each step of an update of the latest part has reported; nothing if the solver has not sent it."""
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

    @property
    def _is_skipped(self) -> bool:
        return self.kept is not None and self.kept.is_skipped

    def _open_part(self) -> ReplayedWeights:
        """Return the states of the latest part, and read its result unless that has been done."""
        if self._replayed is not None:
            return self._replayed
        run = self._start.run
        part = self._part
        finished = run.journal.rounds[part.round_number].ranking[0]
        if self.kept:
            restore_state(run, part.round_number)
            run.builder.release(run.journal.rounds[: part.round_number + 1])  # a repeated call reads them all
        trained = follow_round(run, part.round_number, self._bar)
        if part.last_step in finished.job.checkpoints:
            trained = run.read_checkpoint(finished, part.last_step)
        self._replayed = ReplayedWeights(run, self._loop, self._call.carried, part.round_number, part.steps, trained)
        return self._replayed

    def _load_result(self) -> None:
        part = self._part
        trained = self._open_part().result
        finished = self._start.run.journal.rounds[part.round_number].ranking[0]
        if part.last_step in finished.job.checkpoints:
            self._call.load_checkpoint(trained, part.last_step, self._loop.optimizer, part.stop)
        else:
            self._call.load(trained, self._loop.optimizer, part.stop)
        if self.kept:
            self.kept.note_loaded()

    def load_update(self, update: int, caller: str) -> None:
        """Load the state after an update of the latest part, for a ``caller`` that reads the weights there."""
        replayed = self._open_part()
        if update == self._part.stop:
            replayed.load(update)  # into the very tensors that a hook may hold
            if self._is_skipped:
                self._load_result()
            return
        if not self._has_reported_replay:
            replayed.validate(update, caller)
            self._has_reported_replay = True
            print_line(replayed.describe_cost(update, caller))
        if self.kept:
            self.kept.note_replayed()
        replayed.load(update)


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


@contextmanager
def _undoing_on_error(loop: LibraryLoop) -> Iterator[None]:
    """Undo the parts that this block has loaded, if it fails.

    Otherwise the repeated call would start from the latest part, and pay for the rest of the training twice.
    """
    undo = loop.prepare_undo()
    with (
        resetting_weights_on_error(loop.model),
        resetting_optimizer_on_error(loop.optimizer),
        forgetting_loads_on_error(loop.model),
    ):
        try:
            yield
        except BaseException:
            undo()
            raise


def _report(run: Run, loop: LibraryLoop, loaded_parts: int) -> None:
    """Print the cost, and where the training has stopped if that is before its end."""
    report = f"{run.name!r} is trained and loaded. {describe_cost(run)}."
    if loaded_parts < len(loop.stops):
        report += f" It stopped after {loaded_parts:,} of {len(loop.stops):,} parts."
    print_line(report)
