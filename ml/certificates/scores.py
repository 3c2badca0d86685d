"""Checking a folder's scores with the reader's model and rows.

The chain proves only what the submitter's program gave on the submitter's rows, according to its workers. So a score
counts as checked only if it is of the reader's rows, and the reader has computed all of them again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

from torch import nn

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.claims import Standing, are_files_confirmed
from solvent.certificates.evidence import quote
from solvent.certificates.findings import Findings
from solvent.certificates.score_findings import advise_skipping, name_score
from solvent.certificates.scores import Score
from solvent.ml.backend.scores import order_rows
from solvent.ml.capture.evaluation.checks import COMPARED_ROWS
from solvent.ml.capture.evaluation.config import EvaluationConfig, as_evaluated, describe_evaluation
from solvent.ml.capture.evaluation.reference import compare_rows
from solvent.ml.capture.evaluation.task_files import EvaluationFile
from solvent.ml.certificates.loading import CannotLoad, has_library, load_with_library, with_certified_weights
from solvent.ml.certificates.other_compilers import describe_other_compiler
from solvent.ml.certificates.overlap import report_overlap
from solvent.ml.certificates.recomputing import restore_omitted
from solvent.ml.certificates.score_programs import (
    compiling,
    has_data,
    recompute,
    record_same_program,
    with_published_rows,
)
from solvent.ml.certificates.spot_checks import OF_FILE, OF_LIBRARY, OtherResults, describe_foreign, spot_check
from solvent.runtime.errors import SolventError

DECISIVE_ROWS = 300
"""The fewest rows, short of all, whose spot check stands in for the program. They notice 1 % of false rows at 95 %."""
Describe = Callable[[str], EvaluationConfig]
"""Returns the reader's evaluation for a scorer."""
Recall = Callable[[Score], EvaluationConfig]
"""Returns the reader's evaluation for a score."""


@dataclass(frozen=True)
class ScoreCheck:
    """The reader's inputs for checking a folder's scores."""

    file: EvaluationFile | None
    data: Path | None
    """The rows, instead of the task file's test set."""
    spot_check: int | None
    """How many random rows of each score to run in PyTorch."""
    allowed: Collection[str]
    """The paths of the statements to leave unchecked."""
    recomputes: bool
    """Whether to run all rows with the file's model."""
    may_load: bool
    """Whether all files of the folder are confirmed or allowed, so that a library may load it."""
    threads: int
    may_defer: bool = False
    """Whether the caller has other evaluations to try, and so must learn of every difference."""
    trainings: Sequence[EvaluationFile | None] = ()
    """A script's trainings, as `report_overlap` takes them. Without any, the ``file`` stands for its own."""


def confirm_scores(verified: Verified, check: ScoreCheck) -> bool:
    """Check a folder's scores, and add to its findings. Return whether one is of the reader's rows.

    :raises InvalidCertificate: A score is false.
    """
    findings = verified.findings
    checker = _Checker(verified, check)
    has_match = False
    contradicted: dict[str, InvalidCertificate] = {}
    for score in verified.scores:
        advice = advise_skipping(findings, score)
        if score.path in check.allowed:
            findings.allow(score.path, f"You allowed {quote(score.path)}, so that score was not checked.")
            continue
        try:
            is_of_rows = checker.confirm(score)
        except InvalidCertificate as error:
            may_excuse = isinstance(error, OtherResults) and not checker.is_same_program.get(score.path)
            if (
                may_excuse
                and not check.may_defer
                and (compiler := describe_other_compiler(verified.folder, [score.task]))
            ):
                findings.doubt(score.path, f"Cannot confirm the score: {error}. {compiler}.")
                has_match = True
                continue
            if checker.is_same_program.get(score.path, True):
                raise
            contradicted[score.path] = error
            continue
        except SolventError as error:
            findings.doubt(score.path, f"Cannot check {name_score(score)}: {str(error).rstrip('.')}.{advice}")
            continue
        has_match |= is_of_rows
        if not is_of_rows:
            findings.record(score.path, Standing.PUBLISHER, "it is not of your rows, in your order")
            findings.doubt(score.path, f"Other rows than yours gave the score of {name_score(score)}.{advice}")

    # Another program may honestly give other results, as with other preprocessing. So they refute a score only if the
    # task file, as far as can be told, describes just that evaluation.
    is_other_model = check.may_load and not are_files_confirmed(verified.claims)
    allowed = [score for score in verified.scores if score.path in check.allowed]
    for path, contradiction in contradicted.items():
        if not (is_other_model or any(checker.is_same_program.values()) or any(map(checker.has_rows, allowed))):
            raise contradiction
        findings.doubt(path, f"Your file may describe another evaluation, and {contradiction}.")
    return has_match


class _Checker:
    """Checks scores one by one, with the reader's evaluations, which it describes once. Mutable."""

    def __init__(self, verified: Verified, check: ScoreCheck) -> None:
        self._verified = verified
        self._check = check
        file = check.file
        self._from_file = None
        if file is not None:
            self._from_file = _as_certified(verified, lambda scorer: file.describe(None, check.data, scorer=scorer))
        self._from_folder = _as_certified(verified, _describe_folder(verified, check)) if check.spot_check else None
        self.is_same_program: dict[str, bool] = {}
        """Whether the task file compiles to a score's program, by its path."""

    def confirm(self, score: Score) -> bool:
        """Check one score. Return False if it is of other rows than the reader's. Raises `SolventError`."""
        check = self._check
        findings = self._verified.findings
        describe = self._from_file or self._from_folder
        if describe is None or not (check.file or check.data):
            raise CannotLoad("that needs a script or task file with its test rows, or --spot-check with --data")
        own = describe(score)
        config = with_published_rows(self._verified, score, own)
        if not has_data(score, config):
            return False
        if config.doubt:
            findings.warnings.append(f"In {name_score(score)}, {config.doubt}.")
        if check.file is not None:
            report_overlap(findings, own, check.trainings or [check.file], score)
            self._confirm_with_file(score, config)
        is_recomputed = findings.get_claim(score.path).standing is Standing.CHECKED
        if self._from_folder and check.spot_check and (has_library(self._verified) or not is_recomputed):
            loaded = with_published_rows(self._verified, score, self._from_folder(score))
            self._spot_check(score, loaded, check.spot_check)
        if config is not own:
            _note_rounded_rows(findings, score)
        return True

    def has_rows(self, score: Score) -> bool:
        """Return whether a score is of the task file's rows."""
        with suppress(SolventError):
            return self._from_file is not None and has_data(score, self._from_file(score))
        return False

    def _confirm_with_file(self, score: Score, config: EvaluationConfig) -> None:
        verified = self._verified
        check = self._check
        foreign = restore_omitted(verified, config.model)[1]
        with compiling(verified, config, score) as compiled:
            self.is_same_program[score.path] = compiled.is_program_of(score) and not foreign
            if self.is_same_program[score.path]:
                record_same_program(verified, score)
                if check.recomputes:
                    recompute(verified, score, compiled, check.threads)
                return

        # Other versions of the libraries have these effects too. The results show whether the score is honest.
        cause = f"Your file compiles to another program than {name_score(score)} ran."
        if foreign:
            cause = describe_foreign(score, foreign)
        needed_rows = min(DECISIVE_ROWS, score.rows)
        if check.recomputes:
            with_weights = replace(config, model=with_certified_weights(verified, config.model))
            spot_check(verified, score, with_weights, score.rows, OF_FILE)
        elif (check.spot_check or 0) < needed_rows:  # a false score may pass a few rows by luck
            verified.findings.doubt(
                score.path, f"{cause} To confirm the score anyway, pass --spot-check {needed_rows}."
            )
            return
        verified.findings.warnings.append(cause)

    def _spot_check(self, score: Score, config: EvaluationConfig, row_count: int) -> None:
        verified = self._verified
        if not has_data(score, config):
            raise CannotLoad("the folder's model reads your rows in another way than your file's")
        try:
            spot_check(verified, score, config, row_count, OF_LIBRARY if has_library(verified) else OF_FILE)
        except InvalidCertificate:
            # Rounding can exceed the tolerance where large numbers cancel. The score's own program decides that.
            with compiling(verified, config, score) as compiled:
                if not compiled.is_program_of(score):
                    raise
                record_same_program(verified, score)
                recompute(verified, score, compiled, self._check.threads)


def _note_rounded_rows(findings: Findings, score: Score) -> None:
    """Correct what the checks of a score have recorded: they ran on the folder's rows."""
    _, *later = (index for index, check in enumerate(findings.checks) if check.subject == score.path)
    for index in later:
        check = findings.checks[index]
        findings.checks[index] = replace(check, how=f"{check.how}; its rows are yours up to rounding")
    exact = f"Your data has the root of {name_score(score)}"
    rounded = f"Up to rounding, your data is that of {name_score(score)}"
    findings.established = [sentence.replace(exact, rounded) for sentence in findings.established]


def _describe_folder(verified: Verified, check: ScoreCheck) -> Describe:
    """Describe the folder's model: as its library loads it, or else in the task file's model. Loads it on first use."""
    file = check.file

    @cache
    def load() -> nn.Module:
        if has_library(verified):
            if not check.may_load:
                raise CannotLoad("the folder is loaded only once all of its files are confirmed or allowed")
            return load_with_library(verified)
        if file is None:
            raise CannotLoad("no library loads this folder, so pass the file that builds its model as --task")
        return with_certified_weights(verified, file.model)

    if file is None:
        return lambda scorer: describe_evaluation(load(), check.data, scorer=scorer)
    return lambda scorer: file.describe(load(), check.data, scorer=scorer)


def _as_certified(verified: Verified, describe: Describe) -> Recall:
    """Return a function that gives the reader's evaluation for a score."""
    describe_scorer = cache(describe)
    by_path: dict[str, EvaluationConfig] = {}

    def describe_score(score: Score) -> EvaluationConfig:
        if score.path not in by_path:
            config = describe_scorer(score.scorer)
            # An honest score may be of another output.
            if config.is_guessed and not _is_evaluation_of(verified, score, config):
                raise CannotLoad(f"in your evaluation, {config.doubt or 'another output of the model fits too'}")
            by_path[score.path] = config
        return by_path[score.path]

    return describe_score


def _is_evaluation_of(verified: Verified, score: Score, config: EvaluationConfig) -> bool:
    """Return whether a score has these rows, and this program or, with other libraries, its first results."""
    tables = order_rows(score.tables, score.task.spec.data)
    if not has_data(score, config) or {table.shape[1] for table in tables.values()} != {config.width}:
        return False
    with compiling(verified, config, score) as compiled:
        if compiled.is_program_of(score):
            return True
    results = ((row, {name: tables[name][row] for name in tables}) for row in range(min(COMPARED_ROWS, score.rows)))
    with as_evaluated(config.model):
        return not compare_rows(config, results).differences
