"""A library's objects get the same bits locally and on a chain."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import torch
from accelerate import Accelerator
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

from tests.finetuning.trainers_in_parts import EVERY_TWO, Reporter, X, Y, make
from tests.support.backends import Backend, copy_bits

pytestmark = [
    pytest.mark.extended,
    pytest.mark.usefixtures("library_warnings", "elsewhere"),
    pytest.mark.parametrize("backend", ["chain"], indirect=True),
]


def test_stops_change_no_bit_of_the_one_task_on_a_chain(backend: Backend, tmp_path: Path) -> None:
    def train(where: Backend, trainer: Any) -> dict[str, bytes]:
        trainer.model.layer = nn.Sequential(nn.Dropout(0.3), trainer.model.layer)
        where.train(trainer, compare=False)
        return copy_bits(trainer.model)

    paid = train(backend, make(tmp_path / "paid", save_strategy="no"))
    assert train(Backend(), make(tmp_path / "local", Reporter(), **EVERY_TWO)) == paid
    assert sorted(path.name for path in (tmp_path / "local").glob("check*")) == [f"checkpoint-{n}" for n in (2, 4, 6)]
    backend.assert_paid(tasks=1)


@pytest.mark.thorough
def test_objects_that_accelerate_has_prepared_train_as_on_a_chain(backend: Backend) -> None:
    def train(where: Backend) -> dict[str, bytes]:
        torch.manual_seed(0)
        model = nn.Linear(6, 3)
        objects = (model, torch.optim.SGD(model.parameters(), 0.1), DataLoader(TensorDataset(X, Y), 4, shuffle=True))
        model, optimizer, loader = Accelerator(cpu=True).prepare(*objects)
        where.train(model, nn.CrossEntropyLoss(), optimizer, loader, epochs=2, advance=True, compare=False)
        return copy_bits(model)

    assert train(Backend()) == train(backend)
