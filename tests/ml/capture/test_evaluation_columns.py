"""An evaluation's columns, fields and classes are matched to those of the training by name."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import torch
from torch import nn

from solvent.ml.capture.evaluation.config import describe_evaluation
from solvent.ml.capture.evaluation.task_files import EvaluationFile, read_evaluation_file
from solvent.ml.submitter.errors import KnownDifference
from solvent.ml.train.evaluation import require_intended
from solvent.ml.training.datasets.data import DataMalformed
from solvent.ml.training.differences import Kind

TASK = """
import torch
DATA = "train.csv"
def build():
    model = torch.nn.Linear(2, 3)
    return model, torch.nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), 0.1)
"""
FRAME = pd.DataFrame({"weight": [70.5, 80.5, 90.5], "height": [1.5, 1.75, 2.0], "animal": ["cat", "ant", "bee"]})
WRITERS = {
    "csv": lambda frame, path: frame.to_csv(path, index=False),
    "tsv": lambda frame, path: frame.to_csv(path, sep="\t", index=False),
    "jsonl": lambda frame, path: frame.to_json(path, orient="records", lines=True),
    "parquet": pd.DataFrame.to_parquet,
    "feather": pd.DataFrame.to_feather,
}


@pytest.fixture
def task(tmp_path: Path) -> EvaluationFile:
    FRAME.to_csv(tmp_path / "train.csv", index=False)
    (tmp_path / "task.py").write_text(TASK)
    return read_evaluation_file(tmp_path / "task.py")


@pytest.mark.parametrize("kind", WRITERS)
def test_other_data_is_read_by_the_names_of_the_training(kind: str, task: EvaluationFile, tmp_path: Path) -> None:
    path = tmp_path / f"test.{kind}"
    WRITERS[kind](FRAME.assign(id=7)[["animal", "height", "id", "weight"]].iloc[[0, 2]].reset_index(drop=True), path)
    fields = task.describe(data=path).rows.data.fields
    assert (fields["input"].tolist(), fields["labels"].tolist()) == ([[70.5, 1.5], [90.5, 2.0]], [2, 1])


def test_a_table_without_a_header_counts_in_its_order_and_says_so(task: EvaluationFile, tmp_path: Path) -> None:
    FRAME.to_csv(tmp_path / "test.csv", index=False, header=False)
    data = task.describe(data=tmp_path / "test.csv").rows.data
    assert data.fields["input"][0].tolist() == [70.5, 1.5]
    assert "taken in their order" in data.note


@pytest.mark.parametrize(
    ("frame", "cause"),
    [
        (FRAME.set_axis(["height", "mass", "animal"], axis=1), "lacks the training's numeric column 'weight'"),
        (FRAME.drop(columns="weight"), "lacks the training's numeric column 'weight'"),
        (FRAME.rename(columns={"animal": "Animal"}).assign(fold=[0, 1, 2]), "target 'animal'.*`target=`"),
        (FRAME.drop(columns="animal").assign(id=[0, 1, 2]), "target 'animal'.*`target=`"),
        (FRAME.replace("ant", "dog"), "has the class 'dog', but the training had ant, bee, cat"),
    ],
)
def test_other_columns_or_classes_are_refused(
    frame: pd.DataFrame, cause: str, task: EvaluationFile, tmp_path: Path
) -> None:
    frame.to_csv(tmp_path / "test.csv", index=False)
    with pytest.raises(DataMalformed, match=cause):
        task.describe(data=tmp_path / "test.csv")


def test_the_fields_of_a_test_set_reach_the_model_in_the_order_of_the_training_set(tmp_path: Path) -> None:
    train = {"a": np.zeros((4, 2), np.float32), "b": np.ones((4, 2), np.float32), "label": np.arange(4) % 3}
    test = dict(reversed(train.items()))
    np.savez(tmp_path / "both.npz", **train, **{f"test_{name}": array for name, array in test.items()})
    as_rows = tuple(
        [{name: torch.tensor(array[row]) for name, array in part.items()} for row in range(4)] for part in (train, test)
    )
    for data in (tmp_path / "both.npz", (train, test), as_rows):
        fields = describe_evaluation(nn.Bilinear(2, 2, 3), data).rows.data.fields
        assert (fields["input"].max(), fields["input1"].min()) == (0, 1)


def test_other_data_needs_no_training_set_on_this_machine(tmp_path: Path) -> None:
    absent = """
class Absent(torch.utils.data.Dataset):
    def __len__(self):
        return 9
    def __getitem__(self, row):
        raise FileNotFoundError(row)
DATA = Absent()
"""
    (tmp_path / "task.py").write_text(TASK + absent)
    FRAME.to_csv(tmp_path / "test.csv", index=False)
    assert len(read_evaluation_file(tmp_path / "task.py").describe(data=tmp_path / "test.csv").rows) == 3


def test_a_renamed_feature_counts_by_its_position_if_that_is_accepted(task: EvaluationFile, tmp_path: Path) -> None:
    FRAME.rename(columns={"weight": "mass"}).to_csv(tmp_path / "test.csv", index=False)
    config = task.describe(data=tmp_path / "test.csv")
    assert config.rows.data.fields["input"][0].tolist() == [70.5, 1.5]
    assert "mass, height are taken by position for the training's weight, height" in config.doubt
    with pytest.raises(KnownDifference, match='accept="data"'):
        require_intended(config, None, ())
    require_intended(config, None, [Kind.DATA])
