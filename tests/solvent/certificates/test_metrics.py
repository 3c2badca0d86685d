"""Metrics of an evaluation's tables, also of those that no honest program writes."""

from __future__ import annotations

import math

import pytest

from solvent.certificates.metrics import compute_metrics
from solvent.formats.evaluation_format import COLUMNS


def test_f1_counts_each_class_that_occurs() -> None:
    columns = {"label": [0, 0, 1, 1, 1], "predicted": [0, 1, 1, 1, 0], "loss": [1, 2, 3, 4, 5]}
    expected = {"accuracy": 3 / 5, "f1": 2 / 3, "macro_f1": (1 / 2 + 2 / 3) / 2, "loss": 3}
    assert compute_metrics("classification", columns, 5) == pytest.approx(expected)
    metrics = compute_metrics("classification", columns | {"predicted": [0, 2, 1, 1, 1]}, 5)
    assert metrics == pytest.approx({"accuracy": 4 / 5, "macro_f1": (2 / 3 + 1 + 0) / 3, "loss": 3})


def test_regression_averages_its_outputs_as_scikit_learn_does_and_version_1_keeps_its_formulas() -> None:
    columns = {"target": [0, 5, 7, 4, 5, 7], "predicted": [1, 5, 9, 3, 5, 5]}
    metrics = compute_metrics("regression", columns, 2)
    assert (metrics["rmse"], metrics["r2"]) == pytest.approx(((1 + 0 + 2) / 3, (0.75 + 1 + 0) / 3))
    released = compute_metrics("regression", columns, 2, version=1)
    assert released["rmse"] == math.sqrt(10 / 6)
    assert math.isnan(released["r2"])


def test_the_order_of_the_rows_changes_no_bit() -> None:
    columns = {"log_likelihood": [-1e16, -1, -1], "tokens": [1e16, 1, 1], "correct": [0, 1, 1]}
    reversed_columns = {name: column[::-1] for name, column in columns.items()}
    assert compute_metrics("tokens", columns, 3) == compute_metrics("tokens", reversed_columns, 3)
    assert compute_metrics("tokens", columns, 3)["perplexity"] == math.e


@pytest.mark.parametrize("scorer", COLUMNS)
@pytest.mark.parametrize("numbers", [[0, 0], [math.nan, 1], [math.inf, -math.inf], [math.inf, 1], [3e38, -1e-45]])
def test_any_numbers_give_metrics(scorer: str, numbers: list[float]) -> None:
    for last in (numbers, [1e-45, 0], [-1, 0]):
        *others, last_column = COLUMNS[scorer]
        metrics = compute_metrics(scorer, dict.fromkeys(others, numbers) | {last_column: last}, 2)
        assert {type(value) for value in metrics.values()} == {float}
