"""One sample that PyTorch would stumble over is found among many, before anything is paid."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from solvent.ml.capture.user_step.eager import Training
from solvent.ml.capture.user_step.objective import find_objective
from solvent.ml.capture.validate import samples
from solvent.ml.capture.validate.samples import check_samples
from solvent.ml.samples.sources import as_dataset
from solvent.ml.training.datasets.data import DataMalformed

SAMPLES = 5000


class Tabular(nn.Module):
    """A table for each of two categories, and a number."""

    def __init__(self) -> None:
        super().__init__()
        self.tables = nn.ModuleList([nn.Embedding(10, 4), nn.Embedding(100, 4)])
        self.head = nn.Sequential(nn.BatchNorm1d(9), nn.Linear(9, 4))

    def forward(self, categories: Tensor, number: Tensor) -> Any:
        parts = [table(categories[:, column]) for column, table in enumerate(self.tables)]
        return self.head(torch.cat([*parts, number[:, None]], 1))


def check(name: str = "label", place: Any = 0, value: float | None = None) -> None:
    rng = np.random.default_rng(0)
    fields = {
        "categories": np.stack([rng.integers(0, 10, SAMPLES), rng.integers(0, 100, SAMPLES)], 1),
        "number": rng.random(SAMPLES),
        "label": rng.integers(0, 4, SAMPLES),
    }
    fields["label"][7] = -100  # what cross-entropy leaves out
    if value is not None:
        fields[name][place] = value
    data, model = as_dataset(fields), Tabular()
    objective = find_objective(model, nn.CrossEntropyLoss(), list(fields))
    check_samples(Training(model, objective, torch.optim.SGD(model.parameters())), data, batch_size=8)
    assert model.training


def test_ordinary_data_pass() -> None:
    check()


@pytest.mark.parametrize(
    ("name", "place", "value", "words"),
    [
        ("label", 4321, 4, r"label\[4321\] is 4, .* IndexError: Target 4 is out of bounds"),
        ("label", 4321, -1, r"label\[4321\] is -1, .* IndexError"),
        ("categories", (4321, 0), 10, r"categories\[4321, 0\] is 10, .* IndexError"),
        ("number", 4321, np.nan, r"number\[4321\] is nan, .* loss is nan"),
    ],
)
def test_the_offending_value_is_named(name: str, place: Any, value: float, words: str) -> None:
    with pytest.raises(DataMalformed, match=words):
        check(name, place, value)


class Logarithm(nn.Linear):
    def forward(self, count):
        return super().forward(count.float().log())


def test_a_smallest_value_is_found_although_the_smallest_label_is_ignored():
    """In one batch with the largest values, the loss would leave the row of the smallest ones out, and be finite."""
    fields = {"count": np.full((40, 1), 5), "label": np.arange(40) % 3}
    fields["count"][31] = 0
    model = Logarithm(1, 3)
    objective = find_objective(model, nn.CrossEntropyLoss(ignore_index=0), list(fields))
    training = Training(model, objective, torch.optim.SGD(model.parameters()))
    with pytest.raises(DataMalformed, match=r"count\[31, 0\] is 0, for which the loss is nan"):
        check_samples(training, as_dataset(fields), batch_size=8)


def rank_neighbours(scores: Tensor, label: Tensor) -> Tensor:
    return nn.functional.softplus(-scores[:, 0].diff() * label.diff()).sum()


def test_a_slow_model_s_loss_over_pairs_meets_a_bad_sample(monkeypatch: pytest.MonkeyPatch) -> None:
    """A single row has no pair, so its loss is 0 whatever its values are."""
    monkeypatch.setattr(samples, "SLOW_MODEL", 1)
    fields = {"number": np.ones((40, 1)), "label": np.arange(40) % 3}
    fields["number"][31] = np.nan
    model = nn.Linear(1, 1)
    objective = find_objective(model, rank_neighbours, list(fields))
    training = Training(model, objective, torch.optim.SGD(model.parameters()))
    with pytest.raises(DataMalformed, match=r"number\[31, 0\] is nan"):
        check_samples(training, as_dataset(fields), batch_size=8)


def test_a_slow_model_s_bad_sample_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(samples, "SLOW_MODEL", 1)
    with pytest.raises(DataMalformed, match="IndexError"):
        check("categories", (4321, 0), 10)
