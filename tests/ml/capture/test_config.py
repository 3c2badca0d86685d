"""Every front end produces a `TrainingConfig`, and equal trainings compile to equal tasks."""

from __future__ import annotations

import runpy
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn, optim

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.config import CustomStep, TrainingConfig
from solvent.ml.capture.frontends.archives import ArchiveError, Settings, from_archive
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.task_file import from_task_file
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.datasets.data import load_mnist
from tests.compat.surface import DATA

TASK = DATA / "task.py"


def of_objects(**settings: Any) -> TrainingConfig:
    names = runpy.run_path(str(TASK))
    return from_objects(*names["build"](), names["DATA"](), **{"batch_size": 16} | settings)


@pytest.mark.extended
def test_a_file_and_its_objects_compile_to_the_same_task(tmp_path: Path) -> None:
    config = from_task_file(TASK, pytest.fail, constants={"CLIP_NORM": 0.5, "QUICK_GELU": False})
    assert compile_task(config, tmp_path / "file").record == (
        compile_task(of_objects(epochs=3, clip_norm=0.5, reinitialize=True), tmp_path / "objects").record
    )


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"steps": -1}, "steps .* got -1"),
        ({"batch_size": 65}, "batch size 65 .* at most 64"),
        ({"clip_norm": 0}, "CLIP_NORM .* got 0"),
        ({"mapped": "yes"}, "MAPPED .* 'yes'"),
        ({"trainer": CustomStep(print, ()), "features": 1}, "FEATURES cannot be combined"),
    ],
)
def test_a_config_refuses_values_that_do_not_fit(changes: dict[str, Any], reason: str) -> None:
    with pytest.raises(TaskFileError, match=reason):
        replace(of_objects(), **changes)


def test_objects_in_the_wrong_order_are_named() -> None:
    model = nn.Linear(2, 2)
    wrong: Any = (model, optim.SGD(model.parameters()), nn.MSELoss(), None)
    with pytest.raises(TaskFileError, match=r"got \(Linear, SGD, MSELoss\)"):
        from_objects(*wrong)


def test_a_file_without_data_is_refused(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text(TASK.read_text("utf-8").replace("def DATA", "def DATASET"))
    with pytest.raises(TaskFileError, match="has no DATA: set it to your samples"):
        from_task_file(tmp_path / "mine.py", print)


@pytest.mark.extended
def test_an_archive_needs_data(tmp_path: Path) -> None:
    torch.export.save(torch.export.export(nn.Linear(784, 10), (torch.zeros(8, 784),)), tmp_path / "model.pt2")
    with pytest.raises(ArchiveError, match="give their path with --data"):
        from_archive(tmp_path / "model.pt2", Settings())
    given = from_archive(tmp_path / "model.pt2", Settings(data="mnist"))
    assert (given.train.root, given.batch_size) == (load_mnist()[0].root, 8)
