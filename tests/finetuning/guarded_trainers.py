"""Minimal trainers, and replaying them under the guard without a network."""

from __future__ import annotations

from typing import Any

import lightning
import pytest
import torch
from torch import Tensor, nn
from torch.utils.data import DataLoader
from transformers import Trainer, TrainingArguments

from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer

TARGETS = torch.tensor([1.0] * 5 + [0.0] * 2)[:, None]
"""In batches of two, so that the last one is short, and its loss is not the epoch's mean."""


class Mean(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.value = nn.Parameter(torch.zeros(1))

    def training_step(self, batch: Tensor, _: int) -> Tensor:
        return (self.value - batch).square().mean()

    def configure_optimizers(self) -> Any:
        return torch.optim.SGD(self.parameters(), lr=0.1)


def build_lightning(methods: dict[str, Any], **options: Any) -> tuple[Any, Any, Any]:
    quiet = {"logger": False, "enable_progress_bar": False, "enable_model_summary": False}
    trainer = lightning.Trainer(**{"max_epochs": 3} | quiet | options)
    return trainer, type("Module", (Mean,), methods)(), DataLoader(TARGETS, 2)


class Line(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.slope = nn.Parameter(torch.zeros(1))

    def forward(self, x: Tensor, labels: Tensor) -> dict[str, Tensor]:
        return {"loss": (self.slope * x - labels).square().mean()}


def build_transformers(kind: type = Trainer, collator: Any = None, callbacks: Any = None, **options: Any) -> Any:
    rows = [{"x": target + 1, "labels": target} for target in TARGETS[1:]]
    defaults = {"per_device_train_batch_size": 2, "num_train_epochs": 2, "learning_rate": 0.1, "logging_steps": 2}
    arguments = TrainingArguments("out", use_cpu=True, disable_tqdm=True, **defaults | options)
    return kind(Line(), arguments, collator, rows, rows, callbacks=callbacks)


def replay_without_network(*objects: Any, paid: list[int], **settings: Any) -> None:
    loop = find_loop(*objects)
    loop.record(**settings)

    def advance(until: int) -> list[float]:
        first = max(paid, default=0)
        paid.append(until)
        return [1.0] * (until - first)

    loop.replay(advance)


def collecting(self: Any, batch: Tensor, index: int) -> Tensor:
    self.last_loss = Mean.training_step(self, batch, index)
    return self.last_loss


class Noisy:
    def __init__(self, draw: Any) -> None:
        self.draw = draw

    def __call__(self, rows: list[dict[str, Tensor]]) -> dict[str, Tensor]:
        return {name: torch.stack([row[name] for row in rows]) + self.draw() for name in rows[0]}


def logging_metrics(self: Any, batch: Tensor, index: int) -> Tensor:
    loss = Mean.training_step(self, batch, index)
    self.log("train_loss", loss, on_step=False, on_epoch=True)
    self.log_dict({"error": loss.item(), "root": loss.sqrt()}, on_step=True, on_epoch=True, batch_size=len(batch))
    return loss


def assert_is_refused(objects: Any, message: str, paid_until: list[int]) -> None:
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match=message):
        replay_without_network(*objects, paid=paid)
    assert paid == paid_until
