"""Matching a script's evaluations with a folder's scores. Any other one, such as a baseline, is computed here."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from torch import nn

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.claims import are_files_confirmed
from solvent.certificates.score_findings import advise_skipping, name_score
from solvent.certificates.scores import Score
from solvent.formats.evaluation_format import ORDER_SEED
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.backend.scores import Evaluation, read_evaluation
from solvent.ml.capture.evaluation.compiler import choose_interval, compile_evaluation
from solvent.ml.capture.evaluation.config import EvaluationConfig
from solvent.ml.capture.evaluation.task_files import EvaluationFile
from solvent.ml.certificates.differences import SCRIPT
from solvent.ml.certificates.evaluated_model import confirm_configuration, confirm_weights, has_saved_weights
from solvent.ml.certificates.reader_inputs import Options
from solvent.ml.certificates.recomputing import run_scoring
from solvent.ml.certificates.score_programs import compiling, has_data, with_published_rows
from solvent.ml.certificates.scores import ScoreCheck, confirm_scores
from solvent.ml.exact.executor import Executor
from solvent.ml.training.job import standalone_job
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.job import DataSource


@dataclass(frozen=True)
class _EvaluateCall(EvaluationFile):
    """An evaluation that a script has described already."""

    config: EvaluationConfig = field(kw_only=True)

    def describe(self, model: nn.Module | None = None, data: Path | None = None, **settings: Any) -> EvaluationConfig:
        return self.config if model is None else replace(self.config, model=model)


class ScoreMatcher:
    """Answers a script's evaluations, and checks the scores that they stand for. Mutable.

    :ivar pending: The scores that no call has matched.
    :ivar has_evaluated: Whether the script has made any call.
    :ivar has_format: Whether a model that gave a score is saved as the folder is.
    """

    def __init__(self, verified: Verified, options: Options, path: Path) -> None:
        self.pending = [score for score in verified.scores if score.path not in options.allowed]
        self.has_evaluated = False
        self.has_score = False
        self.has_format = False
        self._verified = verified
        self._options = options
        self._path = path
        self._differences: dict[str, str] = {}
        self._may_load = are_files_confirmed(verified.claims)

    def answer(
        self, configs: Sequence[EvaluationConfig], loaded: str, trainings: Sequence[EvaluationFile | None]
    ) -> list[Evaluation]:
        """Return the results of one model's evaluations. Raises `InvalidCertificate` if a score is false.

        :param loaded: The `digest_weights` of the model that the folder's training has left, if it has.
        :param trainings: Those that led to that model, as `report_overlap` takes them.
        """
        self.has_evaluated = True
        model = configs[0].model
        is_trained = bool(loaded) and digest_weights(model) == loaded  # half precision may have rounded them
        is_certified = (is_trained or has_saved_weights(self._verified, model)) and not _has_disabled_adapter(model)
        matches = [self._find_scores(config) if is_certified else [] for config in configs]
        file = EvaluationFile(self._path, model, None, False, {"processor": configs[0].processor})
        if any(matches):
            self.has_format = confirm_configuration(self._verified, file)  # the script may have changed the model
            if not is_trained and not self.has_score:
                confirm_weights(self._verified, file, SCRIPT)
        evaluations = []
        for config, scores in zip(configs, matches, strict=True):
            call = _EvaluateCall(**vars(file), config=config)
            evaluations.append(
                self._confirm(scores, call, trainings) if scores else _compute(config, self._options.threads)
            )
        return evaluations

    def _find_scores(self, config: EvaluationConfig) -> list[Score]:
        verified = self._verified
        alike = (score for score in self.pending if score.scorer == config.scorer)
        scores = [score for score in alike if has_data(score, with_published_rows(verified, score, config))]
        if len(scores) < 2:
            return scores
        # The others may be of later calls, as for another output of the model.
        return [score for score in scores if self._has_program(score, config)] or scores

    def _has_program(self, score: Score, config: EvaluationConfig) -> bool:
        with compiling(self._verified, config, score) as compiled:
            return compiled.is_program_of(score)

    def _confirm(
        self, scores: list[Score], call: _EvaluateCall, trainings: Sequence[EvaluationFile | None]
    ) -> Evaluation:
        options = self._options
        recomputes = bool(options.replay or not options.spot_check)
        check = ScoreCheck(
            call,
            None,
            options.spot_check,
            (),
            recomputes,
            self._may_load,
            options.threads,
            may_defer=True,
            trainings=trainings,
        )
        try:
            confirm_scores(replace(self._verified, scores=scores), check)
        except InvalidCertificate as error:
            if any(self._has_program(score, call.config) for score in scores):
                raise
            # A later call may evaluate the same rows as the score did, with its output and preprocessing.
            self._differences |= {score.path: str(error) for score in scores}
            return _compute(call.config, options.threads)
        self.has_score = True
        self.pending = [score for score in self.pending if score not in scores]
        score = scores[0]
        return read_evaluation(score.task.id, score.scorer, score.tables, score.task.spec.data, cost=0)

    def doubt_pending(self) -> None:
        """Record that the script evaluates, but gave none of the `pending` scores."""
        findings = self._verified.findings
        for score in self.pending:
            difference = self._differences.get(score.path, "none has its rows and the folder's weights")
            advice = advise_skipping(findings, score)
            findings.doubt(score.path, f"No call of the script gave {name_score(score)}: {difference}.{advice}")


def _has_disabled_adapter(model: nn.Module) -> bool:
    """Return whether a model runs as its base, as for a baseline. In Transformers, the same name is a method."""
    return any(getattr(module, "disable_adapters", None) is True for module in model.modules())


def _compute(config: EvaluationConfig, threads: int) -> Evaluation:
    with TemporaryDirectory(prefix="solvent-verify-") as scratch:
        bundle = compile_evaluation(config, Path(scratch), choose_interval(config), compare=False)
        init = check_bytes(bundle.record.init)
        state = Executor(init).run_step(bundle.start, standalone_job(init), 0, {}, ()).state
        tables = run_scoring(config, bundle, state, threads)
    data = config.rows.data
    source = DataSource(data.root, len(data), data.layout, ORDER_SEED, config.batch_size)
    return read_evaluation(bytes(32), config.scorer, tables, source, cost=0)
