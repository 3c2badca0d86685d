"""The checks with the reader's task and rows: `solvent verify --task` and ``--spot-check``.

`check_task` is the one way through them: model, training, scores. Each part runs if the reader's inputs describe it,
whatever the folder has. So what the folder lacks becomes a doubt, and is never skipped.
"""

from __future__ import annotations

import copy
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.claims import TRAINING, WEIGHTS, Doubt, Standing, are_files_confirmed
from solvent.certificates.findings import Findings
from solvent.certificates.standings import has_training
from solvent.connection.interception import StandIn, standing_in
from solvent.ml.capture.host.child_process import warn
from solvent.ml.capture.host.folder_guard import ChangeStopped, guarding
from solvent.ml.certificates.differences import (
    COMPILED_FOLDER,
    SCRIPT,
    TASK_FILE,
    Excuses,
    find_environment,
    find_threads,
)
from solvent.ml.certificates.folder_watch import FolderChanged, FolderWatch
from solvent.ml.certificates.formats import record_same_format
from solvent.ml.certificates.held_out import score_model
from solvent.ml.certificates.inputs import confirm_inputs
from solvent.ml.certificates.reader_inputs import Options, TaskOutcome
from solvent.ml.certificates.scripts.syntax import Syntax
from solvent.ml.certificates.task_compilation import compile_twice, open_source
from solvent.ml.submitter.errors import CaptureFailed
from solvent.ml.training.bundle import Bundle
from solvent.runtime.errors import SolventError

if TYPE_CHECKING:  # a compiled folder and a replay need no PyTorch
    from solvent.ml.capture.evaluation.task_files import EvaluationFile


@dataclass(frozen=True)
class Described:
    """What ``--task`` describes: a compiled training, a model with its test rows, both, or neither."""

    training: Bundle | None = None
    evaluation: EvaluationFile | None = None


class _Reading(NamedTuple):
    """What one way of reading ``--task`` found, and the ``error`` that ended it, if any."""

    findings: Findings
    outcome: TaskOutcome
    error: Exception | None = None

    @property
    def has_compared(self) -> bool:
        """Whether the file gave a training or a score."""
        return self.outcome.training is not None or self.outcome.has_score or isinstance(self.error, InvalidCertificate)

    @property
    def rank(self) -> tuple[bool, bool, int]:
        """A key by which the reading that confirms more is the greater."""
        checked = sum(claim.standing is Standing.CHECKED for claim in self.findings.claims)
        return self.error is None, not self.findings.unconfirmed, checked


def check_task(verified: Verified, options: Options, scratch: Path) -> TaskOutcome:
    """Compare a folder with the reader's task and rows, and add to the findings. The bundles live in ``scratch``.

    :raises InvalidCertificate: A claim is false.
    """
    if options.source is None or options.source.is_dir():
        return _check_task_file(verified, options, scratch)
    watch = FolderWatch(verified.folder)
    syntax = Syntax(options.source)
    if options.arguments or syntax.is_script:
        reading = _read(_check_script, verified, options, scratch)
    else:
        with standing_in(StandIn()):
            reading = _read(_check_task_file, verified, options, scratch)
        # A script's own function may be called `build`, or its main block may set the seed.
        if syntax.uses_solvent and _leaves_open(verified, reading):
            reading = _try_main_block(reading, verified, options, scratch)
    try:
        watch.validate()
    except FolderChanged as error:  # whatever was found since may be about other files
        verified.findings.doubt(WEIGHTS, str(error))
        return TaskOutcome(has_changed_folder=True)
    verified.findings.adopt(reading.findings)
    if reading.error is not None:
        raise reading.error
    return reading.outcome


def _try_main_block(as_task_file: _Reading, verified: Verified, options: Options, scratch: Path) -> _Reading:
    """Run a task file as a script too, and return the reading that decides."""
    if not as_task_file.has_compared:
        return _read(_check_script, verified, options, scratch)
    # Its author may have relied on a verification to skip that block, so it may not even write a log.
    as_script = _read(_check_script, verified, options, scratch, allows_harmless=False)
    if isinstance(as_script.error, ChangeStopped):
        warn(str(options.source), f"only build() and the settings were compared. As a script, {as_script.error}.")
        return as_task_file
    # Without an environment, a script excuses every difference. That must not undo a task file's verdict.
    may_decide = find_environment(verified) is not None or not _leaves_open(verified, as_script)
    is_better = as_script.has_compared and as_script.rank > as_task_file.rank
    return as_script if may_decide and is_better else as_task_file


def _read(
    check: Callable[[Verified, Options, Path], TaskOutcome],
    verified: Verified,
    options: Options,
    scratch: Path,
    allows_harmless: bool = True,
) -> _Reading:
    """Run a check on a copy of the findings. The reader's file may change the working directory."""
    copied = replace(verified, folder=verified.folder.absolute(), findings=copy.deepcopy(verified.findings))
    if options.base_file:
        options = replace(options, base=options.base_file.absolute())
    try:
        with guarding(copied.folder, allows_harmless=allows_harmless):
            outcome = check(copied, options, scratch)
    except ChangeStopped as error:  # if the file caught the stop, it did not run as it was written
        return _Reading(verified.findings, TaskOutcome(), error)
    except Exception as error:
        return _Reading(copied.findings, TaskOutcome(), error)
    return _Reading(copied.findings, outcome)


def _leaves_open(verified: Verified, reading: _Reading) -> bool:
    """Return whether a task file differs from a folder, or says nothing of what that certifies first."""
    if reading.error or set(reading.findings.unconfirmed) - set(verified.findings.unconfirmed):
        return True
    return reading.outcome.training is None if has_training(verified.certified) else not reading.outcome.has_score


def _check_task_file(verified: Verified, options: Options, scratch: Path) -> TaskOutcome:
    may_load = are_files_confirmed(verified.claims)
    described = _open_task(verified, options, scratch)
    source = options.source
    shards = {}
    if described.training is not None and source is not None:
        excuses = Excuses(circumstance=Syntax(source).describe_variation())
        if source.is_file():
            excuses = excuses._replace(rebuild=partial(compile_twice, verified, source, scratch))
        shards = confirm_inputs(verified, described.training, source, options.base_file, excuses)
        if Syntax(source).trains:
            verified.findings.warnings.append(
                "The file's build() and settings were compared. Its call of solvent.train was not, and may differ."
            )
    has_format = _compare_evaluated_model(verified, described.evaluation)
    has_score = _check_scores(verified, described, options, may_load)
    if has_format:
        record_same_format(verified, TASK_FILE, has_program=_is_evaluated_as_described(verified))
    _limit_scores_to_folder(verified)
    measured = _measure(verified, described, options, has_score)
    return TaskOutcome(described.training, shards, has_score, measured)


def _check_script(verified: Verified, options: Options, scratch: Path) -> TaskOutcome:
    from solvent.ml.certificates.scripts.checking import check_script

    may_load = are_files_confirmed(verified.claims)
    training, evaluation, scores = check_script(verified, options, scratch / "calls")
    described = Described(training, evaluation)
    has_score = scores.has_score
    if options.rows or (options.spot_check and not scores.has_evaluated):
        has_score = _check_scores(verified, described, options, may_load)
    if scores.has_format and training is None:
        record_same_format(verified, SCRIPT, has_program=_is_evaluated_as_described(verified))
    _limit_scores_to_folder(verified)
    return TaskOutcome(training, {}, has_score, _measure(verified, described, options, has_score))


def _open_task(verified: Verified, options: Options, scratch: Path) -> Described:
    source = options.source
    if source is None:
        return Described()
    findings = verified.findings
    is_trained = has_training(verified.certified)
    needs_rows = source.is_file() and bool(verified.scores or options.rows or not is_trained)
    file = None
    if needs_rows:
        try:
            file = _read_evaluation(verified, source)
        except SolventError as error:
            findings.doubt(WEIGHTS, f"Cannot read the task file's model and test rows: {str(error).rstrip('.')}.")
    if file is not None and not file.trains:
        return Described(evaluation=file)
    if not is_trained:
        if file is not None or source.is_dir():
            kind = COMPILED_FOLDER if source.is_dir() else TASK_FILE
            doubt = f"The {kind} describes a training, and the folder certifies none."
            findings.doubt(TRAINING, f"{doubt} Its weights may have been made in any way.")
        return Described(evaluation=file)
    try:
        bundle = open_source(verified, source, scratch)
    except CaptureFailed as error:
        with suppress(SolventError):
            if not needs_rows and not (file := _read_evaluation(verified, source)).trains:
                return Described(evaluation=file)
        findings.doubt(TRAINING, f"Cannot compile the task file: {error}")
        return Described(evaluation=file)
    if not needs_rows and source.is_file() and bundle.record.test_samples:
        with suppress(SolventError):  # such as an archive of a model: only Python can be measured
            file = _read_evaluation(verified, source)
    return Described(bundle, file)


def _read_evaluation(verified: Verified, source: Path) -> EvaluationFile:
    from solvent.ml.capture.evaluation.task_files import read_evaluation_file
    from solvent.ml.capture.host.threads import using_threads

    with using_threads(find_threads(verified)):
        return read_evaluation_file(source)


def _compare_evaluated_model(verified: Verified, file: EvaluationFile | None) -> bool:
    """Compare a file's model, unless its training stands for that. Return whether it has the folder's format."""
    is_trained = has_training(verified.certified)
    if file is None or (file.trains and is_trained):
        return False
    from solvent.ml.certificates.evaluated_model import confirm_configuration, confirm_weights

    has_format = confirm_configuration(verified, file)
    if not file.trains:
        confirm_weights(verified, file)
    if is_trained:
        verified.findings.record(TRAINING, Standing.PUBLISHER, "not compared, since the task file only evaluates")
    return has_format


def _is_evaluated_as_described(verified: Verified) -> bool:
    """Return whether a folder certifies only scores, and the reader's model has given one or its program."""
    standings = [verified.findings.get_claim(score.path).standing for score in verified.scores]
    return not has_training(verified.certified) and not {Standing.CHECKED, Standing.WORKERS}.isdisjoint(standings)


def _limit_scores_to_folder(verified: Verified) -> None:
    """A score that the reader's model gives is not yet the folder's, if that may load as another model."""
    if are_files_confirmed(verified.claims):
        return
    findings = verified.findings
    how = "your model gives it, but the folder may load as another"
    for score in verified.scores:
        if findings.get_claim(score.path).standing is not Standing.PUBLISHER:
            findings.record(score.path, Standing.PUBLISHER, how)
            # The verdict has the doubt about the configuration already.
            findings.doubts.append(Doubt(score.path, how, is_allowed=True))


def _check_scores(verified: Verified, described: Described, options: Options, may_load: bool) -> bool:
    """Check the certified scores, if the reader has rows. Return whether one is of those rows."""
    file = described.evaluation
    findings = verified.findings
    if not verified.scores:
        if options.spot_check:
            findings.doubt(WEIGHTS, "The folder has no score for --spot-check to check.")
        return False
    test_samples = described.training.record.test_samples if described.training else 0
    has_test_set = test_samples > 0 if file is None else file.data is not None
    if not (options.spot_check or options.rows or has_test_set):
        return False
    from solvent.ml.certificates.scores import ScoreCheck, confirm_scores

    # A training's test set is run anyway, to measure it. So only an evaluation's file can spare the reader that.
    recomputes = file is not None and bool(file.trains or options.replay or not options.spot_check)
    check = ScoreCheck(file, options.rows, options.spot_check, options.allowed, recomputes, may_load, options.threads)
    return confirm_scores(verified, check)


def _measure(verified: Verified, described: Described, options: Options, has_score: bool) -> dict[str, float]:
    """Measure the model on the reader's test rows. That is a claim of its own only if no score is of those rows."""
    file = described.evaluation
    measured = score_model(verified, described.training, options.threads) if described.training else {}
    if file is None and options.rows and not options.spot_check and not verified.scores:
        verified.findings.doubt(WEIGHTS, "Measuring the model on --data needs a task file that builds it.")
    if has_score or file is None or not (options.rows or file.data is not None):
        return measured
    from solvent.ml.certificates.score_programs import measure

    of_rows = measure(verified, file, options.rows, options.threads)
    return of_rows if options.rows else of_rows | measured
