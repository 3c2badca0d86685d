"""The shapes of a model's outputs and of its targets choose an evaluation's scorer."""

from __future__ import annotations

import torch
from torch import nn

from solvent.ml.capture.evaluation.config import describe_evaluation


def test_classes_tokens_and_numbers_each_have_their_scorer() -> None:
    features = torch.randn(4, 6)
    labels = torch.tensor([0, 1, 2, 1])
    assert describe_evaluation(nn.Linear(6, 3), (features, labels)).scorer == "classification"
    assert describe_evaluation(nn.Unflatten(1, (2, 3)), (features, torch.stack([labels, labels], 1))).scorer == "tokens"
    assert describe_evaluation(nn.Linear(6, 2), (features, features[:, :2])).scorer == "regression"
