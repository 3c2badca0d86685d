"""A trainer's short batches end in the library's weights and logs, although batch norm mixes their rows."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

from tests.finetuning.trainers_in_parts import (
    EVERY_TWO,
    Lit,
    Net,
    X,
    Y,
    assert_alike,
    build_lightning,
    make,
    read_result,
)
from tests.support.backends import Backend

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]


def add_batch_norm(net: Net) -> None:
    net.layer = nn.Sequential(nn.BatchNorm1d(6), net.layer)


@pytest.mark.thorough(except_cases=["local"])
def test_a_trainer_accumulates_a_short_batch(backend: Backend, tmp_path: Path) -> None:
    def build(name: str) -> Any:
        """An epoch has an update of 6 and 6 rows, and one of 4."""
        trainer = make(tmp_path / name, per_device_train_batch_size=6, **EVERY_TWO)
        add_batch_norm(trainer.model)
        return trainer

    theirs = build("theirs")
    theirs.train()
    ours = build("ours")
    backend.train(ours)
    assert_alike(ours, theirs)


@pytest.mark.thorough
@pytest.mark.parametrize("accumulated", [1, 3])
def test_lightning_trains_on_a_short_batch(backend: Backend, accumulated: int, tmp_path: Path) -> None:
    def build(name: str) -> tuple[Any, ...]:
        trainer = build_lightning(tmp_path / name, 2)
        trainer.accumulate_grad_batches = accumulated
        trainer.limit_val_batches = 0
        module = Lit()
        add_batch_norm(module.net)
        return trainer, module, DataLoader(TensorDataset(X, Y), 6)

    theirs, *objects = build("theirs")
    theirs.fit(*objects)
    ours, *objects = build("ours")
    backend.train(ours, *objects)
    torch.testing.assert_close(read_result(ours), read_result(theirs), rtol=1e-3, atol=1e-5)
