"""A trainer's own seed decides its bits, and a restart that only draws another head pays nothing."""

from __future__ import annotations

from typing import Any

import lightning
import pytest
import torch
from torch import Tensor, nn
from torch.utils.data import DataLoader
from transformers import Trainer, TrainingArguments

import solvent
from solvent.ml.submitter.errors import InvalidRequest, TrainingDiffers
from solvent.ml.submitter.train_call.user_objects import digest_weights
from tests.support.notebook import Notebook
from tests.support.seeds import start_unseeded

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
ROWS: Any = [{"x": torch.arange(1.0, 9.0)}] * 8
"""Equal rows, so that the batches do not show the seed."""


class Head(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.layers = nn.Sequential(nn.Dropout(0.5), nn.Linear(8, 2))

    def forward(self, x: Tensor) -> dict[str, Tensor]:
        return {"loss": self.layers(x).square().mean()}


class LitHead(lightning.LightningModule):  # type: ignore[misc]
    def __init__(self) -> None:
        super().__init__()
        self.head = Head()

    def training_step(self, batch: dict[str, Tensor]) -> Any:
        return self.head(**batch)["loss"]

    def configure_optimizers(self) -> Any:
        return torch.optim.SGD(self.parameters(), lr=0.01)


def train(notebook: Notebook, name: str | None = None, process: int = 100, **settings: Any) -> str:
    start_unseeded(process)
    arguments = TrainingArguments("out", max_steps=2, learning_rate=0.1, save_strategy="no", use_cpu=True, **settings)
    trainer = Trainer(Head(), arguments, train_dataset=ROWS)
    torch.manual_seed(len(notebook.tasks))  # which is not the trainer's seed
    solvent.train(trainer, name=name, compare=False, **notebook.terms)
    return digest_weights(trainer.model)


def test_a_trainers_seed_decides_its_bits_also_the_default_and_0(notebook: Notebook) -> None:
    default = train(notebook)
    zero = train(notebook, seed=0)
    assert train(notebook, "again") == default != zero == train(notebook, seed=0)
    assert len(notebook.tasks) == 3


@pytest.mark.thorough
def test_a_head_that_is_drawn_before_the_trainer_seeds_is_not_paid_again(notebook: Notebook) -> None:
    first = train(notebook, "head")
    with pytest.raises(InvalidRequest, match="from other initial weights"):
        train(notebook, process=101)
    with pytest.warns(TrainingDiffers, match="gets the model of 'head', which started from other initial weights"):
        assert train(notebook, "head", process=101) == first
    assert len(notebook.tasks) == 1


@pytest.mark.thorough
def test_lightning_without_a_seed_of_its_own_takes_pytorchs(notebook: Notebook) -> None:
    def fit(seed: int, name: str | None = None) -> tuple[str, float]:
        torch.manual_seed(seed)
        module = LitHead()
        solvent.train(module, DataLoader(ROWS, 4, shuffle=True), epochs=1, name=name, **notebook.terms)
        return digest_weights(module), torch.rand(1).item()

    first = fit(1)
    assert fit(1) == fit(1, "again") == first
    assert fit(2)[0] != first[0]
    assert len(notebook.tasks) == 3
