"""The checks with the reader's task and rows: `solvent verify --task` and ``--spot-check``.

`check_task` is the one way through them: model, training, scores. Each part runs if the reader's inputs describe it,
whatever the folder has. So what the folder lacks becomes a doubt, and is never skipped.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from solvent.certificates import Verified
from solvent.certificates.claims import TRAINING, WEIGHTS, Doubt, Standing, are_files_confirmed
from solvent.certificates.standings import has_training
from solvent.ml.certificates.formats import name_source, record_same_format
from solvent.ml.certificates.inputs import confirm_inputs, open_source, score_model
from solvent.ml.certificates.reader_inputs import Options, TaskOutcome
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


def check_task(verified: Verified, options: Options, scratch: Path) -> TaskOutcome:
    """Compare a folder with the reader's task and rows, and add to the findings. The bundles live in ``scratch``.

    :raises InvalidCertificate: A claim is false.
    """
    may_load = are_files_confirmed(verified.claims)
    described = _open_task(verified, options, scratch)
    shards = {}
    if described.training is not None and options.source is not None:
        shards = confirm_inputs(verified, described.training, options.source, options.base_file)
    has_format = _compare_evaluated_model(verified, described.evaluation)
    has_score = _check_scores(verified, described, options, may_load)
    if has_format and options.source is not None:
        record_same_format(verified, options.source, has_program=_is_evaluated_as_described(verified))
    _limit_scores_to_folder(verified)
    measured = _measure(verified, described, options, has_score)
    return TaskOutcome(described.training, shards, has_score, measured)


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
            file = _read_evaluation(source)
        except SolventError as error:
            findings.doubt(WEIGHTS, f"Cannot read the task file's model and test rows: {str(error).rstrip('.')}.")
    if file is not None and not file.trains:
        return Described(evaluation=file)
    if not is_trained:
        if file is not None or source.is_dir():
            doubt = f"The {name_source(source)} describes a training, and the folder certifies none."
            findings.doubt(TRAINING, f"{doubt} Its weights may have been made in any way.")
        return Described(evaluation=file)
    try:
        bundle = open_source(verified, source, scratch)
    except CaptureFailed as error:
        with suppress(SolventError):
            if not needs_rows and not (file := _read_evaluation(source)).trains:
                return Described(evaluation=file)
        findings.doubt(TRAINING, f"Cannot compile the task file: {error}")
        return Described(evaluation=file)
    if not needs_rows and source.is_file() and bundle.record.test_samples:
        with suppress(SolventError):  # such as an archive of a model: only Python can be measured
            file = _read_evaluation(source)
    return Described(bundle, file)


def _read_evaluation(source: Path) -> EvaluationFile:
    from solvent.ml.capture.evaluation.task_files import read_evaluation_file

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
