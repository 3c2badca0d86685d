"""`Evaluation`: the metrics and per-row results of an evaluation."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

import numpy as np

from solvent.certificates.metrics import compute_metrics
from solvent.formats.evaluation_format import REGRESSION
from solvent.ml.training.job import epoch_order
from solvent.runtime.vm.job import DataSource

FLOAT_COLUMNS = ("loss", "log_likelihood")
"""The columns that are no class or count, besides those of a regression."""


@dataclass(frozen=True)
class Evaluation:
    """What `solvent.evaluate` returns."""

    task: bytes
    """The id of the evaluation's task. A local evaluation's id is a hash of its inputs, and no chain knows it."""
    scorer: str
    """``classification``, ``regression`` or ``tokens``."""
    metrics: dict[str, float]
    """The metrics by name, computed from ``rows``."""
    rows: dict[str, np.ndarray] = field(repr=False)
    """The result of every row by column, in the order of the data."""
    data_root: bytes
    """The root of the evaluated rows."""
    cost: int
    """What the task and its transactions cost, in nano-SOLV, even if an earlier call paid; 0 for a local evaluation."""


def read_evaluation(task: bytes, scorer: str, tables: Mapping[str, bytes], data: DataSource, cost: int) -> Evaluation:
    """Read the tables of a task that evaluated ``data``."""
    columns = {name: np.frombuffer(table, "<f4").tolist() for name, table in tables.items()}
    metrics = compute_metrics(scorer, columns, data.sample_count)
    rows = order_rows(tables, data)
    if scorer != REGRESSION:
        rows = {name: column[:, 0] for name, column in rows.items()}
        rows |= {name: column.astype(np.int64) for name, column in rows.items() if name not in FLOAT_COLUMNS}
    return Evaluation(task, scorer, metrics, rows, data.root, cost)


def order_rows(tables: Mapping[str, bytes], data: DataSource) -> dict[str, np.ndarray]:
    """Return a task's tables in the order of its data, as float32 of shape (rows, width)."""
    positions = np.argsort(epoch_order(data, 0))
    return {name: np.frombuffer(table, "<f4").reshape(len(positions), -1)[positions] for name, table in tables.items()}
