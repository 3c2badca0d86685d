"""The stages of `solvent.evaluate`, on any backend. Start reading at `run_evaluations`."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Collection, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from solvent.certificates.evidence import count
from solvent.certificates.metrics import show_metrics
from solvent.certificates.scores import DATASET_NAME, TEXTS_DATASET, UNNAMED
from solvent.connection.interception import get_stand_in
from solvent.formats.evaluation_format import COLUMNS, TABLE_PREFIX
from solvent.ml.backend.acceptance import require_accepted
from solvent.ml.backend.evaluation import EvaluationRun, Evaluator, ScoreRecord
from solvent.ml.backend.folders.certified_folder import CertifiedFolder
from solvent.ml.backend.scores import Evaluation, read_evaluation
from solvent.ml.capture.evaluation.compiler import choose_interval, compile_evaluation
from solvent.ml.capture.evaluation.config import CannotEvaluate, EvaluationConfig, list_trainer_differences
from solvent.ml.capture.host.child_process import may_compare
from solvent.ml.errors import InvalidRequest
from solvent.ml.train.score_folder import ScoreFolder
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.differences import Difference, Kind
from solvent.ml.training.program_limit import limiting_programs
from solvent.ml.training.tensors import Tensors
from solvent.runtime.vm.job import DataSource
from solvent.text.terminal import print_line
from solvent.text.user_warnings import warn_user

NOTHING_EVALUATED = "The score may not be that of your own evaluation, so nothing was evaluated or paid."


def open_folder(
    certify: str | os.PathLike[str] | None,
    dataset: str | None,
    trainer: Any = None,
    include_data: bool = False,
    unpaid: str = "",
) -> ScoreFolder | None:
    """Return the folder that the user named, if any. Raises `InvalidRequest` if it cannot hold a certified model.

    :param unpaid: as in `CertifiedFolder`.
    """
    if dataset is not None and not (isinstance(dataset, str) and DATASET_NAME.fullmatch(dataset)):
        raise InvalidRequest(f"`dataset` is {dataset!r}; it must have up to 96 letters, digits, spaces and ./-_")
    if get_stand_in():  # nothing is written, and the reader's folder may be read-only
        return None if certify is None else ScoreFolder(Path(certify), dataset or UNNAMED)
    path = CertifiedFolder.of(certify, trainer, include_data, unpaid).path
    return None if path is None else ScoreFolder(path, dataset or UNNAMED, include_data, unpaid)


def require_intended(
    config: EvaluationConfig,
    trainer: Any,
    accepted: Collection[Kind],
    warn: Callable[[str], None] = warn_user,
    was_paid: bool = False,
) -> None:
    """Refuse an evaluation that may not be the user's own. Raises `CannotEvaluate` or `KnownDifference`.

    :param was_paid: whether an earlier call has paid for it. It then only warns of differences. A guess is refused even
        so, since that call may have named what it scored.
    """
    if config.ambiguity:
        raise CannotEvaluate(config.ambiguity)
    differences = (*config.differences, *list_trainer_differences(trainer))
    if was_paid:
        for doubt in (text for kind, text in differences if kind not in accepted):
            warn(f"the paid score may not be that of your own evaluation: {doubt}")
    else:
        sentences = [Difference(kind, f"{text[0].upper()}{text[1:]}.") for kind, text in differences]
        require_accepted(sentences, accepted, NOTHING_EVALUATED)
    for warning in config.warnings:
        warn(warning)


def run_evaluations(
    evaluator: Evaluator,
    configs: Sequence[EvaluationConfig],
    folder: ScoreFolder | None,
    validate: Callable[..., None] = lambda was_paid: None,
) -> list[Evaluation]:
    """Evaluate one model on several sets of rows. Raises as `solvent.evaluate`.

    :param validate: is told whether an earlier call ``was_paid`` as soon as that is known, as `require_intended`.
    """
    may_be_committed = evaluator.may_be_committed() and not any(config.ambiguity for config in configs)
    if not may_be_committed:
        validate(was_paid=False)
    with evaluator.contexts:
        base = evaluator.choose_base(configs[0].model, folder.destination if folder else None)

        # 1. Compile, and compare with PyTorch.
        _print_notes(configs[0])
        intervals = [choose_interval(config, evaluator.checkpoint_interval) for config in configs]
        with limiting_programs(evaluator.choose_limit()):
            bundles = evaluator.compile(partial(_compile_all, configs, intervals), intervals)
        _print_comparisons(bundles)
        if folder is not None:
            bundles = folder.fit(bundles, base, evaluator)

        # 2. Open the runs of an earlier call, or new ones.
        runs = evaluator.open(bundles)
        if may_be_committed:
            validate(was_paid=all(run.is_committed() for run in runs))
        if folder is not None:
            folder.require_room([run.name_statement() for run in runs])

        # 3. Run and certify. A finished run is dropped, since it may hold a copy of the weights.
        evaluator.start()
        evaluations = [_finish(runs.pop(0), config, evaluator, folder) for config in configs]
    if folder is not None:
        folder.report()
    for line in evaluator.describe():
        print_line(line)
    return evaluations


def _finish(
    run: EvaluationRun, config: EvaluationConfig, evaluator: Evaluator, folder: ScoreFolder | None
) -> Evaluation:
    evaluated = run.finish()
    tables = _read_tables(evaluated.state, config.scorer)
    evaluation = read_evaluation(evaluated.task_id, config.scorer, tables, evaluated.data, evaluated.cost)
    outcome = _describe_outcome(evaluation, config, evaluated.data, evaluator.name)
    print_line(f"{outcome}. {evaluated.cost_note}".rstrip())
    if folder is not None:
        dataset = TEXTS_DATASET if config.drafts else folder.dataset
        folder.add(evaluated, ScoreRecord(config.scorer, b"".join(tables.values()), dataset, config.drafts))
    return evaluation


def _print_notes(config: EvaluationConfig) -> None:
    if config.rows.data.note:
        print_line(f"In the data, {config.rows.data.note}.")
    if config.note:
        print_line(config.note)


def _print_comparisons(bundles: Sequence[Bundle]) -> None:
    for note in dict.fromkeys(bundle.comparison_note for bundle in bundles):
        print_line(note)


def _compile_all(configs: Sequence[EvaluationConfig], intervals: Sequence[int], scratch: Path) -> list[Bundle]:
    return [
        compile_evaluation(config, Path(tempfile.mkdtemp(dir=scratch)), interval, may_compare=may_compare)
        for config, interval in zip(configs, intervals, strict=True)
    ]


def _read_tables(state: Tensors, scorer: str) -> dict[str, bytes]:
    return {name: state[TABLE_PREFIX + name].astype("<f4").tobytes() for name in COLUMNS[scorer]}


def _describe_outcome(evaluation: Evaluation, config: EvaluationConfig, data: DataSource, evaluator: str) -> str:
    if config.drafts:  # the accuracy of their tokens would be taken for the benchmark's
        confirmed = int((evaluation.rows["correct"] == evaluation.rows["tokens"]).sum())
        return f"{evaluator} confirmed {confirmed:,} of {count(len(config.drafts), 'text')}"
    return f"On {data.sample_count:,} rows: {show_metrics(evaluation.metrics)}"
