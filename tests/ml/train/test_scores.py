"""`solvent.evaluate` of a model that `solvent.train` has trained: its score, its folder and its table."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from torch import nn, optim

from solvent.ml.submitter.errors import InvalidRequest
from tests.ml.train.layers import X, Y, train
from tests.support.backends import Backend, read_files, read_lineage

pytestmark = pytest.mark.extended
TABLE = pd.DataFrame(X.numpy(), columns=["width", "height", "depth", "mass"]).assign(kind=Y.numpy())


@pytest.mark.parametrize(("backend", "form"), [("local", "file"), ("chain", "frame")], indirect=["backend"])
def test_a_score_joins_the_folder_of_its_training_and_columns_are_matched_by_name(
    backend: Backend, form: str, tmp_path: Path
) -> None:
    def select(rows: int, columns: list[str]) -> Any:
        if form == "frame":
            return TABLE[columns][:rows]
        path = tmp_path / f"{rows}-{columns[0]}.csv"
        TABLE[columns][:rows].to_csv(path, index=False)
        return path

    folder = tmp_path / "model"
    model = nn.Linear(4, 2)
    train(backend, model, optim.SGD(model.parameters(), 0.1), select(16, list(TABLE)))
    evaluation = backend.evaluate(model, select(13, list(TABLE)), batch_size=4, certify=folder, include_data=True)
    predicted = model(X[:13]).argmax(1)
    assert evaluation.rows["predicted"].tolist() == predicted.tolist()
    assert evaluation.metrics["accuracy"] == int((predicted == Y[:13]).sum()) / 13

    (score,) = backend.verify(folder).scores
    (training,) = read_lineage(folder)
    assert score.metrics == evaluation.metrics
    assert (training["spec"]["steps"], training["root"]) == (3, f"0x{score.task.spec.start.hex()}")
    assert f"value: {score.metrics['accuracy']!r}" in (folder / "README.md").read_text()

    again = backend.evaluate(model, select(13, sorted(TABLE)), batch_size=4)
    assert (again.task, again.data_root, again.metrics) == (evaluation.task, evaluation.data_root, evaluation.metrics)
    assert all(again.rows[name].tobytes() == column.tobytes() for name, column in evaluation.rows.items())

    before = read_files(folder)
    with pytest.raises(InvalidRequest, match=r"holds other weights .* differ\. (E|Nothing was paid; e)valuate that"):
        backend.evaluate(nn.Linear(4, 2), (X, Y), certify=folder)
    assert read_files(folder) == before
    backend.assert_paid(tasks=2)
