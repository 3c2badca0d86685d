"""Data that is probably misread is doubted, and other data is not."""

from __future__ import annotations

import re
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
from solvent.ml.training.differences import Kind

X = torch.sin(torch.arange(4000.0)).reshape(1000, 4)
Y = torch.arange(1000) % 2


def get_batch(size: int = 16) -> tuple[Tensor, Tensor]:
    return X[:size], Y[:size]


def build() -> tuple[nn.Module, nn.Module, torch.optim.Optimizer]:
    model = nn.Linear(4, 2)
    return model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters())


def list_doubts(data: Any, **settings: Any) -> list[str]:
    refusals = from_objects(*build(), data, steps=4, **settings).refusals
    assert all(kind is Kind.DATA for kind, _ in refusals)
    return [text for _, text in refusals]


def DATA() -> tuple[Tensor, Tensor]:
    return get_batch()


@pytest.mark.parametrize(
    ("data", "settings", "doubt"),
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
def test_batches_that_are_read_as_samples_are_doubted(data: Any, settings: Any, doubt: str) -> None:
    (message,) = list_doubts(data, **settings)
    assert re.search(doubt, message)


@pytest.mark.parametrize(
    "data",
    [
        lambda: (X, Y),
        DATA,
        lambda: (get_batch(), get_batch()),
        lambda: TensorDataset(*get_batch()),
        get_batch(),
        list(get_batch()),
        [(X[0], Y[0])] * 5,
        [(Y[:8], Y[1:9])] * 5,
        [(torch.zeros(3, 8, 8), torch.zeros(3, 8, 8))] * 5,
    ],
)
def test_samples_are_not_doubted(data: Any) -> None:
    assert list_doubts(data) == []


def test_a_refusal_of_batches_says_how_to_pass_them() -> None:
    remedy = re.escape("DataLoader(batches, batch_size=None)")
    with pytest.raises(DataMalformed, match=remedy):
        list_doubts([get_batch(), get_batch(), get_batch(3)])
    with pytest.raises(TaskFileError, match=remedy):
        list_doubts(get_batch() for _ in range(3))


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
def test_a_column_that_numbers_the_rows_is_doubted(
    name: str, values: Sequence[float], is_doubted: bool, tmp_path: Path
) -> None:
    rows = [f"{value},{row % 7},{row // 25}" for row, value in enumerate(values)]
    (tmp_path / "rows.csv").write_text("\n".join([f"{name},width,label", *rows]))
    of_call = list_doubts(tmp_path / "rows.csv")
    of_file = from_settings({"DATA": "rows.csv", "BATCH_SIZE": 8, "build": build}, tmp_path).refusals
    assert of_call == [text for _, text in of_file]
    assert [message.split("'")[1] for message in of_call] == [name] * is_doubted


def test_a_first_line_that_may_be_a_title_or_names_is_doubted(tmp_path: Path) -> None:
    (tmp_path / "rows.csv").write_text("Fruit, weighed in May, by hand\n" + "1.5,2.5,0.5,0\n2.5,0.5,1.5,1\n" * 5)
    (message,) = list_doubts(tmp_path / "rows.csv")
    assert re.search("^Line 1 of .* skipped as a title", message)
