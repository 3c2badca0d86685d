"""The parts of the trainers' front ends that need none of their libraries. tests/finetuning has the rest."""

from __future__ import annotations

from collections import UserDict, namedtuple

import torch
from torch import nn

from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.metrics import UNLOGGED
from solvent.ml.capture.frontends.trainers.nesting import flatten, nest

Pair = namedtuple("Pair", "query label")


def test_a_plain_model_has_no_loop() -> None:
    model = nn.Linear(2, 2)
    assert find_loop(model, None, torch.optim.SGD(model.parameters()), "mnist") is None


def test_a_nested_batch_comes_back_in_its_own_types() -> None:
    batch = [Pair(UserDict(input_ids=torch.ones(2)), torch.zeros(2)), ["a", "b"]]
    fields = flatten(batch)
    assert list(fields) == ["batch_0_0_input_ids", "batch_0_1", "batch_1"]
    again = nest(dict(zip(fields, (1, 2, 3), strict=True)), batch)
    assert again == [Pair({"input_ids": 1}, 2), 3]
    assert (type(again[0]), type(again[0].query)) == (Pair, UserDict)


def test_a_flat_batch_may_change_its_fields() -> None:
    assert nest({"position_ids": 1}, {"attention_mask": torch.ones(2)}) == {"position_ids": 1}


def test_arithmetic_on_an_unlogged_metric_reads_no_tensor() -> None:
    total = UNLOGGED(torch.ones(2)).sum()
    assert ((torch.ones(()) / total).item() if total > 0 else 0.0) is UNLOGGED
    assert f"{1 + total // 2:.2f}" == "nan"
