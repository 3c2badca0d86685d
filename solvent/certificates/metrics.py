"""Metrics of an evaluation's tables. They have the same bits on every machine, and for every order of the rows.

Counts are integers, `math.fsum` rounds once, and `decimal` replaces the C library's ``exp``. The tables may come from
any program, so a metric that is undefined for them is NaN.
"""

from __future__ import annotations

import decimal
import math
import operator
from array import array
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import cycle, starmap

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
    errors = array("d", starmap(operator.sub, zip(predictions, targets, strict=True)))
    squares = _square(errors)
    means = [total / rows for total in _sum_by_output(targets, width)]
    deviations = array("d", map(operator.sub, targets, cycle(means)))
    variations = _sum_by_output(_square(deviations), width)
    squared_errors = _sum_by_output(squares, width)
    scores_constants = version > 1 and rows > 1
    unexplained = (
        float(error > 0)  # R² of a constant is 1 if it is predicted exactly, else 0
        if scores_constants and variation == 0 and math.isfinite(error)
        else _divide(error, variation)
        for error, variation in zip(squared_errors, variations, strict=True)
    )
    mse = _sum(squares) / len(errors)
    return {
        "mse": mse,
        "rmse": _sum(math.sqrt(error / rows) for error in squared_errors) / width if version > 1 else math.sqrt(mse),
        "mae": _sum(map(abs, errors)) / len(errors),
        "r2": 1 - _sum(unexplained) / width,
    }


def _square(numbers: Sequence[float]) -> array[float]:
    return array("d", map(operator.mul, numbers, numbers))


def _sum_by_output(table: Sequence[float], width: int) -> array[float]:
    """Sum each output over the rows. A table may have a million outputs or rows, so it slices whichever are fewer."""
    if width * width <= len(table):
        return array("d", (_sum(table[output::width]) for output in range(width)))
    rows = [table[start : start + width] for start in range(0, len(table), width)]
    return array("d", map(_sum, zip(*rows, strict=True)))


def _sum(numbers: Iterable[float]) -> float:
    try:
        return math.fsum(numbers)
    except (ValueError, OverflowError):  # as for infinities of both signs
        return math.nan


def _divide(numerator: float, denominator: float) -> float:
    return numerator / denominator if denominator else math.nan
