"""An evaluation's tables, in the order in which its task read the rows, become results in the data's order."""

from __future__ import annotations

import numpy as np

from solvent.formats.evaluation_format import CLASSIFICATION, ORDER_SEED
from solvent.ml.backend.scores import read_evaluation
from solvent.ml.training.job import epoch_order
from solvent.runtime.vm.job import DataSource


def test_each_row_gets_its_own_result_and_classes_are_integers() -> None:
    columns = {"label": [0, 1, 2, 3, 4], "predicted": [0, 1, 2, 3, 0], "loss": [0.5, 1.0, 1.5, 2.0, 2.5]}
    data = DataSource(bytes(32), 5, (), ORDER_SEED, 2)
    order = epoch_order(data, 0)
    assert order.tolist() != sorted(order)
    tables = {name: np.array(column, "<f4")[order].tobytes() for name, column in columns.items()}

    evaluation = read_evaluation(bytes(32), CLASSIFICATION, tables, data, cost=0)
    assert {name: column.tolist() for name, column in evaluation.rows.items()} == columns
    assert evaluation.rows["predicted"].dtype == np.int64
    assert (evaluation.metrics["accuracy"], evaluation.metrics["loss"]) == (0.8, 1.5)
