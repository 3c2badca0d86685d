"""Checking a folder with the script that made it, unmodified. Start reading at `check_script`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from traceback import extract_stack
from typing import Any, NamedTuple

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.claims import TRAINING, WEIGHTS, Standing
from solvent.certificates.evidence import count
from solvent.certificates.findings import Findings
from solvent.certificates.standings import has_training
from solvent.connection.interception import StandIn, TrainArguments
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.backend.scores import Evaluation
from solvent.ml.capture.evaluation.config import EvaluationConfig, is_trainer
from solvent.ml.capture.evaluation.task_files import EvaluationFile, from_built
from solvent.ml.capture.user_step.four_bit_layers import exposing_scales
from solvent.ml.certificates.differences import UNSEEDED, Excuses, find_environment, find_threads
from solvent.ml.certificates.folder_watch import FolderWatch
from solvent.ml.certificates.inputs import record_training
from solvent.ml.certificates.reader_inputs import Options
from solvent.ml.certificates.scripts.call import get_model
from solvent.ml.certificates.scripts.live_findings import (
    compare_ending,
    describe_own_excuse,
    record_ending,
    record_mismatch,
)
from solvent.ml.certificates.scripts.live_trainings import LiveMatcher, infer_live_limit
from solvent.ml.certificates.scripts.process import StopScript, run_script
from solvent.ml.certificates.scripts.reader_run import ReaderRun
from solvent.ml.certificates.scripts.scores import ScoreMatcher
from solvent.ml.certificates.scripts.syntax import Syntax
from solvent.ml.certificates.scripts.trainings import Attempt, TrainingMatcher, list_trainings
from solvent.ml.certificates.scripts.working_folder import Copies, prepare_script
from solvent.ml.live.interface import LiveSetup, LiveTraining, replacing_training
from solvent.ml.live.training import LiveRun
from solvent.ml.samples.recording import seeded
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.column_names import read_column_names
from solvent.ml.training.program_limit import limiting_programs
from solvent.runtime.errors import SolventError

NO_CALL = "The file has no function build(), and calls neither solvent.train, solvent.record nor solvent.evaluate."
UNFOLLOWED = "your file could not be run far enough"


class ScriptOutcome(NamedTuple):
    """What a script gave.

    :ivar training: Its first training that may be the folder's, which has the base model.
    :ivar evaluation: The model and the held-out rows of that, if it is the only one.
    """

    training: Bundle | None
    evaluation: EvaluationFile | None
    scores: ScoreMatcher


def check_script(verified: Verified, options: Options, scratch: Path) -> ScriptOutcome:
    """Run ``options.source`` until its calls have matched a folder's training and scores, and add to the findings.

    :raises InvalidCertificate: A claim is false.
    """
    findings = verified.findings
    copies: Copies = {}
    run = _Run(verified, options, scratch, copies)
    failure = run.run()
    trainings = run.trainings
    if run.syntax.notebook and (skipped := run.syntax.notebook.skipped):
        findings.warnings.append(f"Magics and shell commands are never run. The notebook has {len(skipped):,}.")
    is_trained = has_training(verified.certified)
    # A call of `solvent.train` that differs may only have prepared the model for a live training.
    live = None if trainings.final else run.live.closest
    attempt = None if run.live.lines and not trainings.final else trainings.final or trainings.closest
    training = None
    if live is not None:
        training = _record_live(verified, run, live, partial(_repeat_live, verified, options, scratch, copies))
    elif attempt is not None:
        rebuild = partial(_run_again, verified, options, scratch / "again", copies, trainings.bundles[: attempt.number])
        excuses = Excuses(circumstance=_find_circumstance(verified, run, attempt, failure), rebuild=rebuild)
        place = run.syntax.locate(run.lines[attempt.number - 1])
        giver = f"the script, up to {place}, gives"
        if attempt.number > 1 or not run.syntax.trains_once:
            giver = f"the script, up to its call {attempt.number} in {place}, gives"
        record_training(verified, attempt.comparison, attempt.parts, excuses, giver)
        if trainings.final and not run.syntax.trains_once:
            findings.warnings.append(
                f"The folder has the result of the script's call {attempt.number} of solvent.train. Any later call, "
                "as in a loop, is not part of its training."
            )
        if run.syntax.has_callbacks:
            findings.warnings.append("No callback ran. The script itself may stop elsewhere, or keep an earlier model.")
        if run.scores.has_score and (not run.history or any(rows is None for rows in run.history)):
            findings.warnings.append("The scored rows were not compared with all of the script's training rows.")
    elif is_trained and run.live.lines and not failure:
        findings.doubt(TRAINING, "The script left its training without finishing it.")
    elif is_trained and trainings.bundles and not failure:
        calls = count(len(trainings.bundles), "call")
        findings.doubt(TRAINING, f"The folder's model was trained further than by the script's {calls}.")
    elif is_trained and run.scores.has_score:
        findings.record(TRAINING, Standing.PUBLISHER, "not compared, since the script only evaluates")

    has_call = bool(trainings.bundles or run.live.lines) or run.scores.has_evaluated
    if failure and (trainings.final or run.live.final):
        for score in run.scores.pending:
            findings.doubt(score.path, f"Cannot follow the script to this score: {failure}", UNFOLLOWED)
    elif failure:
        findings.doubt(TRAINING if is_trained else WEIGHTS, f"Cannot follow the script: {failure}", UNFOLLOWED)
    elif not has_call:
        findings.doubt(TRAINING, NO_CALL)
    elif not run.is_over and (run.scores.has_evaluated or not is_trained):
        run.scores.doubt_pending()
    if attempt is None and live is None and not run.scores.has_score and not verified.findings.has_doubts:
        findings.doubt(TRAINING, "The script gives neither a training nor a score that the folder certifies.")
    if attempt is not None:
        training = trainings.first if attempt.calls > 1 else attempt.comparison.bundle
    return ScriptOutcome(training, run.training, run.scores)


def _record_live(verified: Verified, run: _Run, live: ReaderRun, repeat: Callable[[], object]) -> Bundle | None:
    """Add a live training's outcome to the findings, and return its task if it has reached the folder's end.

    :param repeat: Returns the `_describe_outcome` of a second run.
    """
    comparison = live.ending and compare_ending(verified, live, live.ending, live is next(iter(run.live.lines)))
    circumstance = describe_own_excuse(live) or run.syntax.describe_variation()
    if not circumstance and not run.syntax.trains_once and run.live.final is None:
        circumstance = "The script may train several times, and another call may have made the folder"
    if not circumstance and find_environment(verified) is None:
        circumstance = "The folder does not say which libraries made it"
    contradicts = bool(comparison.contradictions) if comparison else bool(live.mismatch and live.mismatch.contradicts)
    if contradicts and not circumstance and repeat() != _describe_outcome(live):
        circumstance = UNSEEDED
    excuses = Excuses(circumstance=circumstance)
    if comparison is None:
        assert live.mismatch is not None
        record_mismatch(verified, live, live.mismatch, excuses)
        return None
    place = run.syntax.locate(run.live.lines[live])
    record_ending(verified, live, comparison, excuses, f"the script, in {place}, gives")
    warnings = verified.findings.warnings
    if not run.syntax.trains_once:
        warnings.append(f"The folder has the result of the training in {place}. Any later one is not part of it.")
    if run.scores.has_score:
        warnings.append("The scored rows were not compared with the script's training rows.")
    return comparison.bundle


def _describe_outcome(live: ReaderRun | None) -> object:
    return live and (live.mismatch, live.ending and (live.ending.bundle.record.train, live.ending.root))


def _repeat_live(verified: Verified, options: Options, scratch: Path, copies: Copies) -> object:
    run = _Run(replace(verified, findings=Findings(), scores=[]), options, scratch / "again", copies)
    run.run()
    return _describe_outcome(run.live.closest)


def _find_circumstance(verified: Verified, run: _Run, attempt: Attempt, failure: str) -> str:
    """Return why a script's call may honestly differ from the folder's training; empty if there is no reason."""
    loop = attempt.call.arguments.loop
    if run.trainings.final is None and (failure or len(run.trainings.bundles) > attempt.calls):
        return f"That is call {attempt.number} of the script's several, and another may have made the folder"
    lineage = list_trainings(verified.certified)
    compared = {part.id for part in attempt.parts}
    if attempt.call.arguments.request.start.base is None and any(parts[0].id not in compared for parts in lineage):
        return (
            f"The model was trained {len(lineage):,} times in a row, as by a cell that is run again, and the script "
            "explains at most a part of that"
        )
    if find_environment(verified) is None:
        return "The folder does not say which libraries made it"
    if loop is not None and not attempt.comparison.agrees and loop.find_checkpoint():
        return "The script may have resumed from a checkpoint"
    return run.syntax.describe_variation()


def _run_again(
    verified: Verified, options: Options, scratch: Path, copies: Copies, bundles: Sequence[Bundle]
) -> list[Bundle]:
    """Return the last of a script's ``bundles``, and what the same call gives in a second run."""
    run = _Run(replace(verified, findings=Findings(), scores=[]), options, scratch, copies, last_call=len(bundles))
    run.run()
    return [bundles[-1], *run.trainings.bundles[len(bundles) - 1 :]]


class _Run(StandIn):
    """One run of a script. Mutable.

    :ivar lines: The script's line of each call of `solvent.train`.
    :ivar training: The model and rows of the folder's training, unless the script has trained before.
    :ivar history: The rows of the calls that led to the folder's weights, as `report_overlap` takes them.
    :ivar is_over: Whether the script was stopped.
    """

    def __init__(
        self, verified: Verified, options: Options, scratch: Path, copies: Copies, last_call: int | None = None
    ) -> None:
        assert options.source is not None
        self._source = options.source.absolute()
        self._path, self._directory = prepare_script(self._source, options.arguments, verified.folder, scratch, copies)
        self._verified = verified
        self._arguments = options.arguments
        self._last_call = last_call
        self._watch = FolderWatch(verified.folder)
        self._error: Exception | None = None
        self.genesis_hash = verified.certified.genesis or self.genesis_hash
        self.syntax = Syntax(self._path)
        self.trainings = TrainingMatcher(verified, options, scratch, self.syntax.trains_once)
        self.live = LiveMatcher(verified, scratch, self._note_outcome)
        self.scores = ScoreMatcher(verified, options, self._path)
        self.lines: list[int] = []
        self.training: EvaluationFile | None = None
        self.history: list[EvaluationFile | None] = []
        self._histories: dict[str, list[EvaluationFile | None]] = {}
        """The same for earlier calls, by the digest of the weights that each has left."""
        self.is_over = False

    def run(self) -> str:
        """Run the script. Return why it could not be followed, if so. Raises `InvalidCertificate`."""
        if self.syntax.unreadable:
            return self.syntax.unreadable
        script = self.syntax.notebook or self._path
        with (
            closing(self.live),
            replacing_training(self._open_live),
            limiting_programs(infer_live_limit(self._verified)),
        ):
            failure = run_script(script, self._arguments, self._directory, self, find_threads(self._verified))
        self._watch.validate()
        if isinstance(self._error, InvalidCertificate):
            raise self._error
        if self._error is not None:
            return str(self._error) if isinstance(self._error, SolventError) else repr(self._error)
        return "" if self.is_over else failure.replace(str(self._path.parent), str(self._source.parent))

    def train(self, arguments: TrainArguments) -> Any:
        self.lines.append(self._find_line())
        model = get_model(arguments)
        with self._answering(model):
            earlier = self._histories.get(digest_weights(model), []) if self._histories else []
            result = self.trainings.answer(arguments)
            self.columns = read_column_names(self.trainings.bundles[-1].folder)
            final = self.trainings.final
            if final is None:
                self._histories[digest_weights(model)] = [*earlier, _describe_rows(self._path, arguments)]
            elif final.call.arguments is arguments:
                self.history = [*earlier, _describe_rows(self._path, arguments)]
                self.training = self.history[0] if final.number == 1 else None
                if len(self.history) < final.number:  # a teacher, or a model of which this one has some layers
                    self.history.append(None)
        return result

    def _find_line(self) -> int:
        lines = [frame.lineno or 0 for frame in extract_stack() if frame.filename == str(self._path)]
        return lines[-1] if lines else 0

    def _open_live(self, setup: LiveSetup) -> LiveTraining:
        if not has_training(self._verified.certified):
            return LiveRun(replace(setup, certify=None, include_data=False), is_kept=False)
        with self._answering():
            return self.live.open(setup, self._find_line())

    def _note_outcome(self, _: ReaderRun) -> None:
        with self._answering():
            pass

    def evaluate(self, configs: Sequence[EvaluationConfig]) -> list[Evaluation]:
        with self._answering(configs[0].model), seeded(0):  # the checks must leave the script's generators alone
            return self.scores.answer(configs, self.trainings.loaded, self.history)

    @contextmanager
    def _answering(self, model: Any = None) -> Iterator[None]:
        """Stop the script after this block if nothing is left to match. It never sees, or hides, an error."""
        if self.is_over:
            raise StopScript
        try:
            self._watch.validate()
            with nullcontext() if model is None else exposing_scales(model):
                yield
        except Exception as error:
            self._error = error
        self.is_over = self._error is not None or self._has_enough()
        if self.is_over:
            raise StopScript

    def _has_enough(self) -> bool:
        final = self.trainings.final
        if len(self.trainings.bundles) == self._last_call:
            return True
        if self.live.final is not None:
            return not self.scores.pending
        if self.live.closest is not None and self.syntax.trains_once:
            return True
        if final is not None:
            return not self.scores.pending or not self.trainings.loaded or bool(final.comparison.contradictions)
        awaits_training = has_training(self._verified.certified) and self.syntax.trains
        return self.scores.has_score and not self.scores.pending and not awaits_training


def _describe_rows(path: Path, arguments: TrainArguments) -> EvaluationFile | None:
    """Return a call as a task file would describe it, for its held-out rows and their overlap with the training's."""
    *built, data = arguments.objects
    if arguments.loop is not None and not is_trainer(built[0]):
        return None
    names = {name.upper(): value for name, value in arguments.settings.items()}
    validation = arguments.settings.get("validation")
    names["DATA"] = data if validation is None else (data, validation)
    if callable(data) or callable(validation):  # calling it again could give other rows
        return None
    with suppress(SolventError), seeded(0):  # the script's generators must stay as they are
        # A script's paths are relative to the working directory.
        return from_built(Path.cwd() / path.name, built[0] if arguments.loop else built, names)
    return None
