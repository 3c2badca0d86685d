"""One sample that PyTorch would stumble over is found among many, before anything is paid."""

from __future__ import annotations

from typing import Any
from unittest import mock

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


class Predictor(nn.Embedding):
    """Predicts the next token."""

    def forward(self, tokens: Tensor, labels: Tensor, count: Tensor) -> Tensor:
        return nn.functional.cross_entropy(super().forward(tokens)[:, :-1].mT, labels[:, 1:]) / count[0]


def check_texts(name: str = "tokens", place: Any = (0, 0), value: int = 1) -> list[int]:
    """Check texts of 300 tokens with a long prompt, and return the width of each batch that the model gets."""
    tokens = np.arange(20 * 300).reshape(20, 300) % 9 + 1
    fields = {"tokens": tokens, "labels": np.where(np.arange(300) < 200, -100, tokens), "count": np.full(20, 2.0)}
    fields[name][place] = value
    model = Predictor(10, 10)
    with mock.patch.object(nn.functional, "embedding", wraps=nn.functional.embedding) as embedding:
        training = Training(model, find_objective(model, None, list(fields)), torch.optim.SGD(model.parameters()))
        assert check_samples(training, as_dataset(fields), batch_size=2)
    return [call.args[0].shape[1] for call in embedding.call_args_list]


def test_only_one_trial_of_long_texts_has_whole_rows() -> None:
    *short, whole = sorted(check_texts())
    assert (whole, max(short) < 30) == (300, True)


@pytest.mark.parametrize(("name", "value"), [("tokens", 10), ("tokens", -1), ("labels", 10), ("labels", -1)])
@pytest.mark.parametrize("column", [1, 299])
def test_a_bad_value_is_found_anywhere_in_long_texts(name: str, value: int, column: int) -> None:
    with pytest.raises(DataMalformed, match=rf"{name}\[13, {column}\] is {value}, .* IndexError"):
        check_texts(name, (13, column), value)


def test_a_slow_model_s_long_text_may_have_no_label(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(samples, "SLOW_MODEL", 1)
    fields = {"tokens": np.arange(20 * 200).reshape(20, 200) % 9, "label": np.arange(20) % 3}
    fields["label"][7] = -100
    model = nn.Sequential(nn.EmbeddingBag(9, 3))
    objective = find_objective(model, nn.CrossEntropyLoss(), list(fields))
    training = Training(model, objective, torch.optim.SGD(model.parameters()))
    assert check_samples(training, as_dataset(fields), batch_size=8)

    fields["label"][7] = 3
    with pytest.raises(DataMalformed, match=r"label\[7\] is 3"):
        check_samples(training, as_dataset(fields), batch_size=8)
