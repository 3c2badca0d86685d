"""Samples count as fixed only if every row is, alone and in a batch."""

from __future__ import annotations

import random
from typing import Any

import numpy as np
import pytest
import torch
from torch.utils.data import DataLoader, Subset, TensorDataset, default_collate

from solvent.ml.samples import every_row
from solvent.ml.samples.loaders import find_loader
from solvent.ml.samples.torch_data import has_fixed_samples
from tests.ml.samples.rare_noise import RARE, RareNoise, X, Y


class Batched(TensorDataset):
    factor = 3

    def __getitems__(self, rows: list[int]) -> list[Any]:
        return [(X[row] * self.factor, Y[row]) for row in rows]


class BatchedAlike(Batched):
    factor = 1


def drop_rare(samples: list[Any]) -> Any:
    return default_collate([sample for sample in samples if not torch.equal(sample[0], X[RARE])] or samples)


def shuffle(data: Any, collate: Any = None) -> DataLoader[Any]:
    return DataLoader(data, 8, shuffle=True, collate_fn=collate)


CHANGING = {
    "rare noise": shuffle(RareNoise(lambda: float(torch.rand(())))),
    "a generator of its own": shuffle(RareNoise(np.random.default_rng(0).random)),
    "no loader": RareNoise(random.random),
    "a filter": shuffle(TensorDataset(X, Y), drop_rare),
    "__getitems__": shuffle(Batched(X, Y)),
    "__getitems__ of a subset": shuffle(Subset(Batched(X, Y), range(32))),
    "__getitems__ and a collate_fn": shuffle(Batched(X, Y), lambda samples: [*default_collate(samples)]),
}


@pytest.mark.parametrize("name", CHANGING)
def test_data_that_changes_where_a_few_rows_do_not_show_it_is_recorded(name: str) -> None:
    assert find_loader(CHANGING[name], None, 8) is not None
    assert has_fixed_samples(CHANGING[name])


def test_a_rare_effect_of_a_global_generator_is_found_in_any_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(every_row, "PATIENCE", 0.0)
    assert find_loader(RareNoise(lambda: float(np.random.rand() < 0.2)), None, 8) is not None


@pytest.mark.parametrize("data", [BatchedAlike(X, Y), RareNoise(lambda: 0 * random.random())])
def test_fixed_samples_are_not_recorded(data: Any) -> None:
    state = random.getstate()
    assert find_loader(shuffle(data), None, 8) is None
    assert random.getstate() == state
