"""Data that is probably misread gets a warning, and other data none."""

from __future__ import annotations

import re
import warnings
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.utils.data import DataLoader, TensorDataset

from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.task_file import from_settings
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.datasets.errors import DataMalformed

X = torch.sin(torch.arange(4000.0)).reshape(1000, 4)
Y = torch.arange(1000) % 2


def get_batch(size: int = 16) -> tuple[Tensor, Tensor]:
    return X[:size], Y[:size]


def build() -> tuple[nn.Module, nn.Module, torch.optim.Optimizer]:
    model = nn.Linear(4, 2)
    return model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters())


def list_warnings(data: Any, **settings: Any) -> list[str]:
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        from_objects(*build(), data, steps=4, **settings)
    assert all(warning.filename == __file__ for warning in caught)
    return [str(warning.message) for warning in caught]


@pytest.mark.parametrize(
    ("data", "settings", "warning"),
    [
        (get_batch, {}, "called only once, and its 16 samples"),
        (get_batch, {"validation": (X, Y)}, "called only once"),
        (partial(get_batch, 800), {}, "its 800 samples"),
        (lambda: get_batch(32), {"batch_size": 8}, "its 32 samples"),
        (lambda: {"x": X[:128], "y": Y[:128]}, {}, "its 128 samples"),
        (lambda: next(iter(DataLoader(TensorDataset(X, Y), 8))), {}, "its 8 samples"),
        ([get_batch()] * 5, {}, r"read as 5 samples, .* \(input \[16, 4\], target \[16\]\)"),
        ([{"input_ids": X[:8], "labels": X[:8]}] * 3, {}, "read as 3 samples"),
        ([[Y[:8], Y[:8], Y[:8]]] * 3, {}, "read as 3 samples"),
        ([get_batch()] * 2, {}, r"read as \(train, test\)"),
    ],
)
def test_batches_that_are_read_as_samples_get_a_warning(data: Any, settings: Any, warning: str) -> None:
    (message,) = list_warnings(data, **settings)
    assert re.search(warning, message)


@pytest.mark.parametrize(
    "data",
    [
        lambda: (X, Y),
        lambda: (get_batch(), get_batch()),
        lambda: TensorDataset(*get_batch()),
        get_batch(),
        list(get_batch()),
        [(X[0], Y[0])] * 5,
        [(Y[:8], Y[1:9])] * 5,
        [(torch.zeros(3, 8, 8), torch.zeros(3, 8, 8))] * 5,
    ],
)
def test_samples_get_no_warning(data: Any) -> None:
    assert list_warnings(data) == []


def test_a_refusal_of_batches_says_how_to_pass_them() -> None:
    remedy = re.escape("DataLoader(batches, batch_size=None)")
    with pytest.raises(DataMalformed, match=remedy):
        list_warnings([get_batch(), get_batch(), get_batch(3)])
    with pytest.raises(TaskFileError, match=remedy):
        list_warnings(get_batch() for _ in range(3))


@pytest.mark.parametrize(
    ("name", "values", "is_doubted"),
    [
        ("id", range(50), True),
        ("Serial No.", range(50, 0, -1), True),
        ("PassengerId", range(0, 5000, 100), True),
        ("order_id", [row // 2 * 10**7 + row for row in range(50)], True),
        ("store_id", [1, 2, 3] * 20, False),
        ("paid", range(0, 5000, 100), False),
        ("height", [row / 2 for row in range(50)], False),
    ],
)
def test_a_column_that_numbers_the_rows_gets_a_warning(
    name: str, values: Sequence[float], is_doubted: bool, tmp_path: Path
) -> None:
    rows = [f"{value},{row % 7},{row // 25}" for row, value in enumerate(values)]
    (tmp_path / "rows.csv").write_text("\n".join([f"{name},width,label", *rows]))
    of_call = list_warnings(tmp_path / "rows.csv")
    of_file: list[str] = []
    from_settings({"DATA": "rows.csv", "BATCH_SIZE": 8, "build": build}, tmp_path, warn=of_file.append)
    assert of_call == of_file
    assert [message.split("'")[1] for message in of_call] == [name] * is_doubted
