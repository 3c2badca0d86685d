"""`replay_folder`: `solvent verify --replay`, for a folder's training and its scores.

It needs only data. Nothing here imports PyTorch, the compiler or the submitter, starts a process, or runs the
publisher's Python. Whatever keeps one replay from running is a doubt about its claim, and the others still run.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import cached_property, partial
from itertools import chain
from itertools import count as count_from
from typing import NamedTuple

import numpy as np

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.claims import COMPUTATION, TRAINING, WEIGHTS, Standing, examining
from solvent.certificates.evidence import count, quote
from solvent.certificates.findings import Findings
from solvent.certificates.records import SettledTask
from solvent.certificates.score_findings import name_score
from solvent.certificates.scores import Score
from solvent.certificates.standings import has_training
from solvent.certificates.steps import accumulates
from solvent.certificates.validation import check_untrusted
from solvent.ml.certificates.folder_tensors import read_leaves
from solvent.ml.certificates.parts import list_first_tasks
from solvent.ml.certificates.provenance import Supplied, report_replaced, report_start, trace_start
from solvent.ml.certificates.reader_inputs import Options, TaskOutcome
from solvent.ml.certificates.replay_inputs import InputFinder
from solvent.ml.certificates.retraining import Retraining, plan_training, report_training, retrain
from solvent.ml.certificates.score_replays import build_first_state, plan_score, report_score, rescore
from solvent.ml.certificates.segments import (
    CannotReplay,
    StepListener,
    TaskReplay,
    Work,
    measure_work,
    require_replayable,
    run_segments,
)
from solvent.ml.certificates.start_tensors import Leaves, MissingBase, TensorFinder
from solvent.ml.exact.devices import open_backend
from solvent.ml.progress import Listener, reporting, stage
from solvent.ml.training.replay import Inputs
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.updates import ENDS
from solvent.runtime.errors import SolventError


class Loss(NamedTuple):
    """The loss that this machine computed at a ``step``, an optimizer update. All the ``steps`` count from 1."""

    step: int
    steps: int
    value: float


def replay_folder(
    verified: Verified,
    options: Options,
    outcome: TaskOutcome | None = None,
    on_plan: Callable[[Work], object] | None = None,
    on_progress: Listener | None = None,
    on_loss: Callable[[Loss], object] | None = None,
) -> int:
    """Replay what ``options.replay`` asks for, and add to the findings.

    :param outcome: What the reader's task gave.
    :param on_plan: Called with the work ahead, before any weights are loaded; again if more work turns up.
    :param on_progress: Called in this thread as the work advances. Default: a thread shows that on stderr.
    :param on_loss: Called after each optimizer update whose program reports a loss.
    :returns: The segments that matched: the training's, or if there is none, the scores'.
    :raises InvalidCertificate: A result is false, or a published input contradicts the certificate.
    """
    if outcome is not None and outcome.training is not None:
        verified = replace(verified, certified=verified.certified.with_steps(outcome.training.record.train))
    with reporting(on_progress) if on_progress else nullcontext(), examining(TRAINING):
        replay = _FolderReplay(verified, options, outcome or TaskOutcome(), on_plan or (lambda _: None))
        replay.plan()
        if on_plan is not None and replay.work.segments:
            on_plan(replay.work)
        with stage("replaying", replay.work.steps, "batches") as advance:
            steps = count_from(1)
            return replay.run(lambda _: advance(next(steps)), on_loss)


class _FolderReplay:
    """One replay of a folder: first `plan`, then `run`. Mutable."""

    def __init__(
        self, verified: Verified, options: Options, outcome: TaskOutcome, on_plan: Callable[[Work], object]
    ) -> None:
        self._verified = verified
        self._on_plan = on_plan
        self._findings = verified.findings
        self._options = options
        self._is_trained = has_training(verified.certified)
        self._limit = int(options.replay) if options.replay and options.replay != "all" else None
        self._has_score = outcome.has_score
        self._inputs = InputFinder(verified, options.data, outcome)
        self._tensors = TensorFinder(verified, options, outcome)
        self._backend = open_backend(threads=options.threads)
        self._has_training_inputs = False
        self._training: Retraining | None = None
        self._scores: list[tuple[Score, TaskReplay]] = []
        self.work = Work()

    def plan(self) -> None:
        """Find the rows of all that can be replayed, and add up the `work`."""
        self._doubt_unrelated_data()
        if self._is_trained:
            with _explaining(self._findings, self._doubt_training):
                base = self._tensors.base_state
                training = plan_training(
                    self._verified.certified, self._limit, base.root if base else None, self._inputs
                )
                self._has_training_inputs = True
                self.work += measure_work(training.replays, training.kept_states)
                self._training = training
        elif not self._has_score and not self._list_open_scores():
            self._findings.doubt(TRAINING, "Cannot replay: the folder has no training, and no score to replay.")
        if self._is_trained and self._limit:
            return
        for score in self._list_open_scores():
            with examining(score.path), _explaining(self._findings, partial(self._doubt_score, score)):
                replay = plan_score(score, self._limit, self._inputs)
                self.work += measure_work([replay])
                self._scores.append((score, replay))

    def run(self, on_step: StepListener, on_loss: Callable[[Loss], object] | None) -> int:
        """Run what was planned, and return what `replay_folder` does."""
        trained = 0
        if self._training is not None:
            with _explaining(self._findings, self._doubt_training):
                listener = _pass_losses(self._training, on_step, on_loss) if on_loss else on_step
                self._run_training(self._training, listener)
                trained = self._training.segments
        elif self._is_trained and not self._has_training_inputs:
            with suppress(CannotReplay):  # a folder without rows still shows whose its first weights are
                self._find_starts(list_first_tasks(self._verified.certified))
        scored = []
        for score, replay in self._scores:
            with _explaining(self._findings, partial(self._doubt_score, score)):
                state = build_first_state(replay, self._model)
                with examining(score.path):
                    rescore(score, replay, state, self._backend, on_step)
                report_score(self._verified, score, replay)
                scored.append(len(replay.segments))
        if self._is_trained:
            return trained
        has_all_scores = bool(scored) and len(scored) == len(self._verified.scores) and not self._limit
        if has_all_scores and not self._verified.weights.uncertified:
            how = f"you replayed the {count(sum(scored), 'segment')} of {count(len(scored), 'score')}, bit for bit"
            self._findings.record(COMPUTATION, Standing.CHECKED, how)
        if self._verified.scores and self._findings.unreplayed.keys() == {WEIGHTS}:
            self._findings.record_replay(WEIGHTS)  # without a training, the weights are only an input of the scores
        return sum(scored)

    def _run_training(self, training: Retraining, on_step: StepListener) -> None:
        starts = self._find_starts(training.first_tasks)
        with examining(COMPUTATION):
            end = retrain(self._verified, training, starts, self._backend, on_step)
        report_training(self._verified, training)
        self._tensors.add_computed(self._verified.weights.omitted, end)

    def _find_starts(self, tasks: Iterable[SettledTask]) -> dict[bytes, Tensors]:
        """Return the start of each task, and report whose tensors it has."""
        starts = {}
        supplied: list[Supplied] = []
        for task in tasks:
            leaves = self._tensors.list_start(task)
            starts[task.id] = self._tensors.find(leaves)
            init = self._verified.certified.programs.get(task.spec.init_program)
            if task.spec.init_program and init is None:
                raise CannotReplay("the certificate lacks the init program")
            supplied += trace_start(leaves, self._tensors.suppliers, check_untrusted(init) if init else None)
        self._tensors.doubt_unrelated_base()
        report_start(self._findings, list(dict.fromkeys(supplied)))
        report_replaced(self._findings, self._verified.weights.omitted, self._tensors.suppliers, supplied)
        return starts

    @cached_property
    def _model(self) -> Tensors:
        """The tensors that the scores are of, with those that the folder leaves out."""
        leaves = read_leaves(self._verified)
        try:
            model = self._tensors.find(leaves)
        except CannotReplay:
            self._initialize(leaves)
            model = self._tensors.find(leaves)
        if not self._is_trained:
            self._tensors.doubt_unrelated_base()
            report_start(self._findings, list(trace_start(leaves, self._tensors.suppliers, None)), "weights")
        return model

    def _initialize(self, wanted: Leaves) -> None:
        """Run the first init program, which may contain small frozen tensors that no file has. It needs no rows."""
        certified = self._verified.certified
        task = list_first_tasks(certified)[0]
        with suppress(CannotReplay):
            require_replayable(certified, task, task.segments)
            inputs = Inputs({}, self._inputs.find_scalars(task))
            replay = TaskReplay(certified, task, range(1), lambda: inputs)
            work = measure_work([replay])
            start = self._tensors.find(self._tensors.list_start(task))
            if work.operations > self.work.operations:  # no plan has it, since it is rarely needed
                self._on_plan(work)
            with examining(COMPUTATION):
                self._tensors.add_computed(wanted, run_segments(replay, start, self._backend, lambda _: None))

    def _list_open_scores(self) -> list[Score]:
        return [score for score in self._verified.scores if self._is_open(score.path)]

    def _is_open(self, path: str) -> bool:
        if self._findings.needs_replay(path):  # neither --allow nor a check up to rounding stands in for its replay
            return True
        return path not in self._options.allowed and self._findings.get_claim(path).standing is not Standing.CHECKED

    def _doubt_unrelated_data(self) -> None:
        tasks = [*self._verified.certified.lineage.values(), *(score.task for score in self._verified.scores)]
        if self._options.data and not any(map(self._inputs.is_data_of, tasks)):
            self._findings.doubt(
                TRAINING,
                "--data does not have the certified samples. With --replay, --data takes a compiled task's "
                "data.safetensors, and no test rows.",
            )

    def _doubt_training(self, cause: str) -> None:
        self._findings.doubt(COMPUTATION, f"Cannot replay: {cause}.")

    def _doubt_score(self, score: Score, cause: str) -> None:
        reason = f"Cannot replay {name_score(score)}: {cause}."
        # A reader who brings the inputs asks for what they describe, and the folder need not have the rest.
        has_other_task = self._has_score or (self._is_trained and self._options.source is not None)
        has_other_data = self._options.data is not None and not self._inputs.is_data_of(score.task)
        if not has_other_task and not has_other_data:
            advice = "" if self._findings.needs_replay(score.path) else f" To leave it out, pass --allow {score.path}."
            self._findings.doubt(score.path, reason + advice)
        elif not any(doubt.subject == score.path for doubt in self._findings.doubts):
            self._findings.warnings.append(reason)


def _mark_updates(replay: TaskReplay) -> np.ndarray:
    """Return whether each run of a replay's training program ends an optimizer update."""
    spec = replay.task.spec
    if not accumulates(spec):
        return np.broadcast_to(True, replay.training_steps)
    column = replay.load().scalars[spec.first_step :, spec.scalar_names.index(ENDS)]
    return column[: replay.training_steps] > 0


def _pass_losses(training: Retraining, on_step: StepListener, on_loss: Callable[[Loss], object]) -> StepListener:
    marks = []
    for replay in training.replays:
        marks += [np.zeros(int(0 in replay.segments), bool), _mark_updates(replay)]  # first, any initialization
    steps = sum(int(np.count_nonzero(mark)) for mark in marks)
    is_update = chain.from_iterable(marks)
    numbers = count_from(1)

    def listen(metrics: Tensors) -> None:
        if next(is_update, False) and "loss" in metrics and metrics["loss"].size == 1:
            on_loss(Loss(next(numbers), steps, float(metrics["loss"].item())))
        on_step(metrics)

    return listen


@contextmanager
def _explaining(findings: Findings, doubt: Callable[[str], None]) -> Iterator[None]:
    """End this block with a doubt if an input is missing, or this machine fails."""
    try:
        yield
    except InvalidCertificate:
        raise
    except CannotReplay as error:
        findings.lacks_base |= isinstance(error, MissingBase)
        doubt(str(error).rstrip("."))
    except MemoryError:
        doubt("this machine ran out of memory")
    except (SolventError, OSError) as error:
        doubt(quote(str(error)))
