"""Running rows of a certified score in PyTorch. That trusts neither its program nor its workers."""

from __future__ import annotations

import math
import random

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.claims import Standing, examining
from solvent.certificates.evidence import count, require
from solvent.certificates.findings import show_some
from solvent.certificates.score_findings import assume_program, assume_workers, name_score
from solvent.certificates.scores import Score
from solvent.formats.four_bit import describe_quantization
from solvent.ml.backend.scores import order_rows
from solvent.ml.capture.evaluation.config import EvaluationConfig, as_evaluated
from solvent.ml.capture.evaluation.reference import compare_rows, find_impossible
from solvent.ml.certificates.loading import CannotLoad
from solvent.ml.certificates.recomputing import restore_omitted
from solvent.ml.progress import stage

TIED_SHARE = 0.01
"""The share of checked rows, besides one, that a tie may excuse. With more, a program could pick the labels."""
OF_LIBRARY = "that its library loads from this folder"
OF_FILE = "of your file"


class OtherResults(InvalidCertificate):
    """A score's results are not those of the reader's evaluation, which may have chosen another output."""


def spot_check(verified: Verified, score: Score, config: EvaluationConfig, row_count: int, whose: str) -> None:
    """Run random rows of a score in PyTorch, and add to the findings.

    :param whose: Where the model of ``config`` is from: `OF_LIBRARY` or `OF_FILE`.
    :raises InvalidCertificate: A row differs.
    :raises CannotLoad: A row differs, but so does a tensor that the folder leaves out.
    """
    rows = sorted(random.SystemRandom().sample(range(score.rows), min(row_count, score.rows)))
    try:
        with examining(score.path):
            tie_count = _compare(score, config, rows)
    except InvalidCertificate:
        if foreign := restore_omitted(verified, config.model)[1]:
            raise CannotLoad(f"its results differ from yours. {describe_foreign(score, foreign)}") from None
        raise

    findings = verified.findings
    is_whole = len(rows) == score.rows
    scope = f"all {count(score.rows, 'row')}" if is_whole else count(len(rows), "random row")
    ties = f", and {count(tie_count, 'tie')}" if tie_count else ""
    findings.established.append(
        f"Your data has the root of {name_score(score)}. Computed in float32 by PyTorch, the model {whose} gives its "
        f"results on {scope}, up to rounding{ties}. In half precision it may give others."
    )
    if is_whole:
        findings.record(score.path, Standing.CHECKED, f"you recomputed it in float32, up to rounding{ties}")
        findings.drop_assumptions([assume_program(score), assume_workers(score)])
    elif findings.get_claim(score.path).standing is not Standing.CHECKED:
        findings.record(score.path, Standing.PUBLISHER, f"you recomputed only {scope}, in float32")
        findings.drop_assumptions([assume_program(score)])
        findings.assumed.append(_assume_unchecked(score, len(rows)))


def describe_foreign(score: Score, names: list[str]) -> str:
    """Say that the reader's model has other values in tensors that the folder leaves out, such as an adapter's base."""
    advice = "Use the base model that was evaluated."
    if quantization := describe_quantization(names):
        advice = (
            f"The evaluated base was in {quantization}. Quantizing the same base can give other values with another "
            "dtype, device or thread count."
        )
    return (
        f"Tensors that the folder leaves out had other values in {name_score(score)} than in your model: "
        f"{show_some(names)}. {advice}"
    )


def _compare(score: Score, config: EvaluationConfig, rows: list[int]) -> int:
    """Raise `InvalidCertificate` unless these rows agree with PyTorch. Return how many do so only by a tie."""
    tables = order_rows(score.tables, score.task.spec.data)
    widths = {table.shape[1] for table in tables.values()}
    if widths != {config.width}:
        raise OtherResults(f"{name_score(score)} has another number of outputs than the model")
    impossible = find_impossible(config, tables)
    require(not impossible, f"{name_score(score)} has a result that no model can have on your data: {impossible}")
    with stage("running rows in PyTorch"), as_evaluated(config.model):
        comparison = compare_rows(config, ((row, {name: tables[name][row] for name in tables}) for row in rows))
    for row, difference in comparison.differences.items():
        raise OtherResults(
            f"{name_score(score)} differs from PyTorch in {len(comparison.differences):,} of "
            f"{count(len(rows), 'checked row')}. In row {row:,}, {difference}"
        )
    require(
        len(comparison.ties) <= 1 + TIED_SHARE * len(rows),
        f"{name_score(score)} predicts other classes than PyTorch in {len(comparison.ties):,} of {len(rows):,} checked "
        "rows, whose best logits are tied",
    )
    return len(comparison.ties)


def _assume_unchecked(score: Score, checked: int) -> str:
    false_share = 1 - 0.05 ** (1 / checked)
    return (
        f"The other rows of {name_score(score)} are right too. If {math.ceil(1000 * false_share) / 10:g} % of all rows "
        "were false, a spot check of this size would notice that with a chance of 95 %. It may miss fewer."
    )
