"""Metrics of an evaluation's tables. They have the same bits on every machine, and for every order of the rows.

Counts are integers, `math.fsum` rounds once, and `decimal` replaces the C library's ``exp``. The tables may come from
any program, so a metric that is undefined for them is NaN.
"""

from __future__ import annotations

import decimal
import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from solvent.formats.evaluation_format import CLASSIFICATION, REGRESSION

Columns = Mapping[str, Sequence[float]]
"""Each table's numbers by its column's name, row after row."""


def compute_metrics(scorer: str, columns: Columns, rows: int, version: int = 2) -> dict[str, float]:
    """Return the metrics of a scorer's columns, the main one first.

    :param version: that of a score's statement. 2 has scikit-learn's formulas; 1 has others for ``rmse`` and ``r2``.
    """
    if scorer == CLASSIFICATION:
        return _score_classes(columns["label"], columns["predicted"]) | {"loss": _sum(columns["loss"]) / rows}
    if scorer == REGRESSION:
        return _score_numbers(columns["target"], columns["predicted"], rows, version)
    log_likelihood = _sum(columns["log_likelihood"])
    tokens = _sum(columns["tokens"])
    loss = _divide(-log_likelihood, tokens)
    return {
        "perplexity": float(decimal.Context(prec=34, traps=[]).exp(decimal.Decimal(loss))),
        "loss": loss,
        "log_likelihood": log_likelihood,
        "accuracy": _divide(_sum(columns["correct"]), tokens),
    }


def show_metrics(metrics: Mapping[str, float]) -> str:
    """List metrics for people."""
    return ", ".join(f"{name} {value:.6g}" for name, value in metrics.items())


def _score_classes(labels: Sequence[float], predictions: Sequence[float]) -> dict[str, float]:
    """As in scikit-learn, the macro average is over the classes that occur, and ``f1`` is that of class 1."""
    hits = Counter(label for label, predicted in zip(labels, predictions, strict=True) if label == predicted)
    mentions = Counter(labels)
    mentions.update(predictions)
    metrics = {"accuracy": hits.total() / len(labels)}
    if mentions.keys() <= {0, 1}:
        metrics["f1"] = 2 * hits[1] / max(mentions[1], 1)
    metrics["macro_f1"] = _sum(2 * hits[label] / count for label, count in mentions.items()) / len(mentions)
    return metrics


def _score_numbers(targets: Sequence[float], predictions: Sequence[float], rows: int, version: int) -> dict[str, float]:
    """RMSE and R² are the means of each output's own. In version 1, RMSE is the root of ``mse``."""
    width = len(targets) // rows
    errors = [predicted - target for predicted, target in zip(predictions, targets, strict=True)]
    roots = []
    unexplained = []
    for output in range(width):
        mean = _sum(targets[output::width]) / rows
        variation = _sum_squares(target - mean for target in targets[output::width])
        squared_error = _sum_squares(errors[output::width])
        roots.append(math.sqrt(squared_error / rows))
        if version > 1 and variation == 0 and rows > 1 and math.isfinite(squared_error):
            unexplained.append(float(squared_error > 0))  # R² of a constant is 1 if it is predicted exactly, else 0
        else:
            unexplained.append(_divide(squared_error, variation))
    mse = _sum_squares(errors) / len(errors)
    return {
        "mse": mse,
        "rmse": _sum(roots) / width if version > 1 else math.sqrt(mse),
        "mae": _sum(map(abs, errors)) / len(errors),
        "r2": 1 - _sum(unexplained) / width,
    }


def _sum_squares(numbers: Iterable[float]) -> float:
    return _sum(number * number for number in numbers)


def _sum(numbers: Iterable[float]) -> float:
    try:
        return math.fsum(numbers)
    except (ValueError, OverflowError):  # as for infinities of both signs
        return math.nan


def _divide(numerator: float, denominator: float) -> float:
    return numerator / denominator if denominator else math.nan
