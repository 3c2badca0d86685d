"""Checking a certified score with its data: by compiling its program again, or by running random rows in PyTorch.

The chain proves only what the submitter's program gave on the submitter's rows. These checks show that the rows are the
reader's, and that the program scores the folder's model honestly.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import torch
from torch import nn

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.evidence import quote, require, show_hash
from solvent.certificates.findings import STATED_FORMAT, count, show_some
from solvent.certificates.records import hash_program
from solvent.certificates.score_findings import assume_program, assume_workers, name_score
from solvent.certificates.scores import Score
from solvent.certificates.weights import read_model_leaves
from solvent.formats.evaluation_format import MIN_STEPS, is_evaluation
from solvent.formats.half_precision import find_halves, split_name
from solvent.ml.capture.evaluation.checks import COMPARED_ROWS
from solvent.ml.capture.evaluation.compiler import compile_evaluation
from solvent.ml.capture.evaluation.config import EvaluationConfig, as_evaluated, describe_evaluation
from solvent.ml.capture.evaluation.earlier_choice import describe_or_recall
from solvent.ml.capture.evaluation.programs import list_tensors
from solvent.ml.capture.evaluation.reference import compare_rows, find_impossible
from solvent.ml.capture.evaluation.task_files import EvaluationFile, read_evaluation_file
from solvent.ml.capture.release_0_5 import is_compiling_as_0_5
from solvent.ml.capture.trace.lazy_weights import SUFFIXES
from solvent.ml.capture.trace.tracer import TORCH_DTYPES
from solvent.ml.certificates.formats import confirm_format
from solvent.ml.certificates.loading import CannotLoad, has_library, load_with_library, with_certified_weights
from solvent.ml.progress import stage
from solvent.ml.submitter.evaluate_call.results import order_rows
from solvent.ml.submitter.outputs.results import MODEL
from solvent.ml.training.bundle import Bundle
from solvent.runtime.commitments import tensor_root
from solvent.runtime.errors import SolventError

TIED_SHARE = 0.01
"""The share of checked rows, besides one, that a tie may excuse. With more, a program could pick the labels."""
DECISIVE_ROWS = 300
"""The fewest rows, short of all, whose spot check stands in for the program. They notice 1 % of false rows at 95 %."""
HALF_DTYPES = {suffix: dtype for dtype, suffix in SUFFIXES.items()}
Describe = Callable[[str], EvaluationConfig]
"""Returns the reader's evaluation for a scorer."""


@dataclass(frozen=True)
class ScoreCheck:
    """The reader's inputs for checking a folder's scores. At least one of ``task_file`` and ``spot_check`` is set."""

    task_file: Path | None
    data: Path | None
    """The rows, instead of the task file's test set."""
    spot_check: int | None
    """How many random rows of each score to run in PyTorch."""
    allowed: Collection[str] = ()
    """The paths of the statements to leave unchecked."""


def confirm_scores(verified: Verified, check: ScoreCheck) -> bool:
    """Check a folder's scores, and add to its findings. Return whether the task file may describe its training too.

    :raises InvalidCertificate: No score is of the reader's data, or one is false.
    """
    findings = verified.findings
    has_training = not is_evaluation(verified.certified.last.spec.scalar_names)
    scores = [score for score in verified.scores if score.path not in check.allowed]
    findings.warnings += [
        f"You allowed {quote(score.path)}, so that score was not checked."
        for score in verified.scores
        if score.path in check.allowed
    ]
    if not scores:
        if check.spot_check or check.data or not has_training:
            findings.unconfirmed.append("The folder has no score to check.")
        return has_training
    file = None
    try:
        if check.task_file is not None and check.task_file.is_file():
            file = read_evaluation_file(check.task_file)
        _check_scores(verified, scores, file, check)
    except InvalidCertificate:
        raise
    except SolventError as error:
        findings.unconfirmed.append(f"Cannot check the scores: {str(error).rstrip('.')}.")
    if has_training and file is not None and not file.trains:
        findings.warnings.append("The task file only evaluates, so the training was not compared with it.")
        return False
    return has_training


def _check_scores(verified: Verified, scores: list[Score], file: EvaluationFile | None, check: ScoreCheck) -> None:
    if file is None and not (check.spot_check and check.data):
        raise CannotLoad("a compiled folder has no evaluation; pass a task file, or --spot-check with --data")
    from_file = None
    if file is not None:
        from_file = _as_certified(verified, lambda scorer: file.describe(None, check.data, scorer=scorer))
    from_folder = _as_certified(verified, _describe_folder(verified, file, check.data)) if check.spot_check else None
    describe = from_folder or from_file
    assert describe is not None

    matching = []
    refusals: dict[str, SolventError] = {}
    for score in scores:
        try:
            if has_data(score, describe(score)):
                matching.append(score)
        except InvalidCertificate:
            raise
        except SolventError as error:  # the others may be of release 0.5.0, which refused less
            refusals[score.path] = error
    if refusals and not matching:
        raise next(iter(refusals.values()))
    if not matching:
        data = describe(scores[0]).rows.data
        raise InvalidCertificate(
            f"no score is of this data: its {count(len(data), 'row')} of {show_some(list(data.fields))} have the root "
            f"{show_hash(data.root)}, and {name_score(scores[0])} has {scores[0].rows:,} with the root "
            f"{show_hash(scores[0].task.spec.data.root)}"
        )
    for score in scores:
        if score.path in refusals:
            verified.findings.unconfirmed.append(
                f"Cannot check the score of {name_score(score)}: {str(refusals[score.path]).rstrip('.')}. If other "
                f"data gave it, check it with that data, or leave it unchecked with --allow {score.path}."
            )
            continue
        if score not in matching:
            verified.findings.unconfirmed.append(
                f"Other data than yours gave the score of {name_score(score)}. Check it with that data, or leave it "
                f"unchecked with --allow {score.path}."
            )
            continue
        if describe(score).doubt:
            verified.findings.warnings.append(f"In {name_score(score)}, {describe(score).doubt}.")
        if from_folder is not None and check.spot_check:
            spot_check(verified, score, from_folder(score), check.spot_check)
        if from_file is not None:
            # Any score serves, since the publisher may leave out that of the evaluation which fixed the format.
            has_format = score is matching[0] and is_evaluation(verified.certified.last.spec.scalar_names)
            confirm_program(verified, score, from_file(score), check.spot_check or 0, has_format)


def _describe_folder(verified: Verified, file: EvaluationFile | None, data: Path | None) -> Describe:
    """Load the folder's model: with its library if it has one, and else into the task file's model."""
    if not verified.ok:
        raise CannotLoad("the folder is loaded only once nothing else in it is unconfirmed")
    if has_library(verified):
        model = load_with_library(verified)
    elif file is not None:
        model = with_certified_weights(verified, file.model)
    else:
        raise CannotLoad("no library loads this folder, so pass the file that builds its model as --task")
    if file is None:
        return lambda scorer: describe_evaluation(model, data, scorer=scorer)
    return lambda scorer: file.describe(model, data, scorer=scorer)


def _as_certified(verified: Verified, describe: Describe) -> Callable[[Score], EvaluationConfig]:
    """Return a function that gives the reader's evaluation for a score, as release 0.5.0 chose it if it is that one."""
    described: dict[tuple[str, bool], EvaluationConfig] = {}
    by_path: dict[str, EvaluationConfig] = {}

    def describe_scorer(scorer: str) -> EvaluationConfig:
        key = (scorer, is_compiling_as_0_5())
        if key not in described:
            described[key] = describe(scorer)
        return described[key]

    def describe_score(score: Score) -> EvaluationConfig:
        if score.path not in by_path:
            is_its = partial(_is_evaluation_of, verified, score)
            by_path[score.path] = describe_or_recall(partial(describe_scorer, score.scorer), is_its)
        return by_path[score.path]

    return describe_score


def _is_evaluation_of(verified: Verified, score: Score, config: EvaluationConfig) -> bool:
    """Return whether a score has these rows, and this program or, with other libraries, its first results."""
    tables = order_rows(score.tables, score.task.spec.data)
    if not has_data(score, config) or {table.shape[1] for table in tables.values()} != {config.width}:
        return False
    with TemporaryDirectory(prefix="solvent-verify-") as scratch:
        if _compile_again(verified, score, config, Path(scratch))[1]:
            return True
    results = ((row, {name: tables[name][row] for name in tables}) for row in range(min(COMPARED_ROWS, score.rows)))
    with as_evaluated(config.model):
        return not compare_rows(config, results).differences


def _compile_again(verified: Verified, score: Score, config: EvaluationConfig, folder: Path) -> tuple[Bundle, bool]:
    """Compile an evaluation with a score's terms. Also return whether that gives its program."""
    spec = score.task.spec
    leaves = read_model_leaves(verified.folder / verified.weights.model_format.weights_file, verified.certified)
    halves = find_halves({name: (leaf.dtype, leaf.shape) for name, leaf in leaves.items()})
    sized = replace(config, batch_size=min(spec.data.batch_size, max(1, score.rows // MIN_STEPS)))
    bundle = compile_evaluation(sized, folder, spec.checkpoint_interval, compare=False)
    return bundle, hash_program(bundle.with_halves(halves).record.train) == spec.program


def has_data(score: Score, config: EvaluationConfig) -> bool:
    """Return whether a score is of these rows. Their root does not cover the fields' names, which the program reads."""
    source = score.task.spec.data
    data = config.rows.data
    return (source.sample_count, source.fields) == (len(data), data.layout) and source.root == data.root


def spot_check(verified: Verified, score: Score, config: EvaluationConfig, row_count: int) -> None:
    """Run random rows of a score in PyTorch, and add to the findings. Raises `InvalidCertificate` if one differs."""
    rows = sorted(random.SystemRandom().sample(range(score.rows), min(row_count, score.rows)))
    tables = order_rows(score.tables, score.task.spec.data)
    widths = {table.shape[1] for table in tables.values()}
    require(widths == {config.width}, f"{name_score(score)} has another number of outputs than the model")
    impossible = find_impossible(config, tables)
    require(not impossible, f"{name_score(score)} has a result that no model can have on your data: {impossible}")
    with stage("running rows in PyTorch"), as_evaluated(config.model):
        comparison = compare_rows(config, ((row, {name: tables[name][row] for name in tables}) for row in rows))
    for row, difference in comparison.differences.items():
        raise InvalidCertificate(
            f"{name_score(score)} differs from PyTorch in {len(comparison.differences):,} of "
            f"{count(len(rows), 'checked row')}. In row {row:,}, {difference}"
        )
    require(
        len(comparison.ties) <= 1 + TIED_SHARE * len(rows),
        f"{name_score(score)} predicts other classes than PyTorch in {len(comparison.ties):,} of {len(rows):,} checked "
        "rows, whose best logits are tied",
    )

    findings = verified.findings
    loaded = "that its library loads from this folder" if has_library(verified) else "of the task file"
    scope = f"all {count(score.rows, 'row')}" if len(rows) == score.rows else count(len(rows), "random row")
    ties = f", and {count(len(comparison.ties), 'tie')}" if comparison.ties else ""
    findings.established.append(
        f"Your data has the root of {name_score(score)}. In PyTorch, the model {loaded} gives its results on {scope}, "
        f"up to rounding{ties}."
    )
    findings.assumed.remove(assume_program(score))
    if len(rows) == score.rows:
        findings.assumed.remove(assume_workers(score))
    else:
        findings.assumed.append(_assume_unchecked(score, len(rows)))


def _assume_unchecked(score: Score, checked: int) -> str:
    false_share = 1 - 0.05 ** (1 / checked)
    return (
        f"The other rows of {name_score(score)} are right too. If {math.ceil(1000 * false_share) / 10:g} % of all rows "
        "were false, a spot check of this size would notice that with a chance of 95 %. It may miss fewer."
    )


def confirm_program(
    verified: Verified, score: Score, config: EvaluationConfig, checked_rows: int = 0, has_format: bool = False
) -> None:
    """Compile a score's evaluation again, compare, and add to the findings.

    :param checked_rows: the size of the spot check that has passed, if any.
    :param has_format: also compare the configuration and the tokenizer, which an evaluation fixed for the folder.
    :raises InvalidCertificate: The program differs, and no spot check has passed.
    """
    findings = verified.findings
    with TemporaryDirectory(prefix="solvent-verify-") as scratch:
        bundle, has_program = _compile_again(verified, score, config, Path(scratch))
        is_same = has_program and has_data(score, config)
        if has_format and confirm_format(verified, bundle) and STATED_FORMAT in findings.assumed:
            findings.assumed.remove(STATED_FORMAT)
    foreign = _list_foreign_tensors(verified, config.model)

    # A false score may pass a few rows by luck, so those must not excuse what the task file alone would refuse.
    needed_rows = min(DECISIVE_ROWS, score.rows)
    is_excused = checked_rows >= needed_rows
    doubts = findings.warnings if is_excused else findings.unconfirmed
    if not is_same:
        require(
            checked_rows > 0,
            f"{name_score(score)} ran another program than this model and data compile to. If only the versions of "
            f"Solvent, PyTorch or Transformers differ, a spot check of {count(needed_rows, 'row')} confirms it",
        )
        advice = "" if is_excused else f" To confirm the score nevertheless, pass --spot-check {needed_rows}."
        doubts.append(f"The task file compiles to another program than {name_score(score)} ran.{advice}")
    elif foreign:
        doubts.append(
            f"In {name_score(score)}, tensors that the folder leaves out had other values than in the model that you "
            f"built: {show_some(foreign)}."
        )
    else:
        findings.established.append(f"Your data has the root of {name_score(score)}, and compiles to its program.")
        if not checked_rows:
            findings.assumed.remove(assume_program(score))


def _list_foreign_tensors(verified: Verified, model: nn.Module) -> list[str]:
    """Return the evaluated tensors that are neither in the folder nor in a model, such as another base model's."""
    tensors = list_tensors(model)
    foreign = []
    for state_name, leaf in sorted(verified.weights.omitted.items()):
        plain_name, half_format = split_name(state_name, leaf.dtype, leaf.shape)
        name = plain_name.removeprefix(MODEL)
        dtype = HALF_DTYPES[half_format] if half_format else TORCH_DTYPES.get(leaf.dtype, torch.int32)
        stored = tensors[name].detach().cpu().to(dtype).contiguous() if name in tensors else None
        if stored is None or tensor_root(stored.reshape(-1).view(torch.uint8).numpy().data) != leaf.root:
            foreign.append(name)
    return foreign
