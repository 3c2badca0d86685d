"""With class weights, a batch without labels trains as in PyTorch, and other programs keep their bytes."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn
from torch.nn.functional import cross_entropy
from torch.utils.data import DataLoader, TensorDataset

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from tests.ml.capture.batches.recorded import given, train_in_pytorch, train_in_solvent

pytestmark = pytest.mark.extended
X = torch.sin(torch.arange(96.0) ** 2).reshape(32, 3)
weighted = partial(cross_entropy, weight=torch.tensor([1.0, 2.0, 4.0]))
Loss = Callable[[Tensor, Tensor], Tensor]


def describe(loss: Loss, ignored: slice, **options: Any) -> tuple[Any, DataLoader[Any]]:
    labels = X.argmax(1)
    labels[ignored] = -100
    loader = DataLoader(TensorDataset(X, labels), 4, **options)
    model = given(nn.Linear(3, 3))
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    return from_objects(model, loss, optimizer, loader, epochs=1, compare=False), loader


LOSSES: dict[str, Loss] = {
    "plain": lambda logits, labels: weighted(logits, labels),
    "smoothed": lambda logits, labels: weighted(logits, labels, label_smoothing=0.1),
    "selected": lambda logits, labels: weighted(logits[(kept := labels >= 0)], labels[kept]),
    "another index": lambda logits, labels: weighted(logits, labels.clamp(min=0), ignore_index=0),
}


@pytest.mark.thorough(except_cases=["plain"])
@pytest.mark.parametrize("name", LOSSES)
def test_a_batch_without_labels_trains_as_in_pytorch(name: str, tmp_path: Path) -> None:
    loss = LOSSES[name]
    config, loader = describe(loss, slice(24, 28))
    updates = [[({"x": x, "y": y}, 1)] for x, y in loader]
    wanted, _ = train_in_pytorch(
        config.trainer.model,
        lambda model, batch: loss(model(batch["x"]), batch["y"]),
        config.trainer.optimizer,
        updates,
    )
    _, weights, _ = train_in_solvent(config, tmp_path)
    np.testing.assert_allclose(weights["weight"], wanted["weight"], atol=1e-5, equal_nan=False)


@pytest.mark.thorough(except_cases=["none empty"])
@pytest.mark.parametrize(
    ("ignored", "shuffle", "is_never_empty"),
    [
        (slice(22, 26), False, True),
        (slice(24, 28), False, False),
        (slice(1), True, True),
        (slice(0, 32, 8), True, False),
    ],
    ids=["none empty", "one empty", "few shuffled", "enough shuffled"],
)
def test_a_program_changes_only_if_a_batch_can_be_empty(
    ignored: slice, shuffle: bool, is_never_empty: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config, _ = describe(LOSSES["plain"], ignored, shuffle=shuffle)
    program = compile_task(config, tmp_path / "own").record.train
    monkeypatch.setattr("solvent.ml.capture.lowering.losses.may_ignore_all", lambda *_: False)
    assert (compile_task(config, tmp_path / "unguarded").record.train == program) == is_never_empty
