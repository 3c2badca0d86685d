"""Small trainers that evaluate and save as they train, and comparisons of their results."""

from __future__ import annotations

import copy
from pathlib import Path
from typing import Any

import lightning
import pytest
import torch
from lightning.pytorch.callbacks import ModelCheckpoint
from torch import Tensor, nn
from torch.utils.data import DataLoader, TensorDataset
from transformers import Trainer, TrainerCallback, TrainingArguments

from tests.support.restarts import restart_process

X = torch.sin(torch.arange(96.0) ** 2).reshape(16, 6)
Y = X[:, :3].argmax(1)
ROWS = [{"x": x, "labels": y} for x, y in zip(X, Y, strict=True)]
CONTRARY_ROWS = [{"x": x, "labels": y} for x, y in zip(X, X[:, :3].argmin(1), strict=True)]
"""Their loss rises with training."""
QUIET: dict[str, Any] = {"use_cpu": True, "disable_tqdm": True, "report_to": "none", "logging_steps": 1}
EVERY_TWO: dict[str, Any] = {"eval_strategy": "steps", "eval_steps": 2, "save_strategy": "steps", "save_steps": 2}
THREE_AN_EPOCH: dict[str, Any] = {"per_device_train_batch_size": 3, "max_steps": -1, "num_train_epochs": 2} | EVERY_TWO
"""Checkpoints 2 and 4 are in the middle of an epoch, and 6 is the end."""


class Net(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.layer = nn.Linear(6, 3)
        for one in self.parameters():
            one.data = torch.cos(torch.arange(one.numel()) ** 2.0).view_as(one) / 2

    def forward(self, x: Tensor, labels: Tensor) -> dict[str, Tensor]:
        return {"loss": nn.functional.cross_entropy(logits := self.layer(x), labels), "logits": logits}


class Reporter(TrainerCallback):  # type: ignore[misc]
    """Gets the logs as a ``report_to`` integration does, and may interrupt the training at a step."""

    def __init__(self, interrupts: int = 0) -> None:
        self.losses, self.interrupts = list[float](), interrupts

    def on_log(self, _: Any, state: Any, __: Any, logs: dict[str, float], **___: Any) -> None:
        self.losses += [logs["loss"]] if "loss" in logs else []
        if state.global_step == self.interrupts:
            self.interrupts = 0
            raise KeyboardInterrupt


class Reader(TrainerCallback):  # type: ignore[misc]
    """Copies weights and optimizer state, before and after the optimizer's step of some ``updates``."""

    def __init__(self, updates: Any = range(7)) -> None:
        self.updates = updates
        self.seen: dict[str, Any] = {}

    def on_pre_optimizer_step(self, _: Any, state: Any, *__: Any, model: Any, **___: Any) -> None:
        if state.global_step in self.updates:
            self.seen[f"before {state.global_step + 1}"] = copy.deepcopy(model.state_dict())

    def on_step_end(self, _: Any, state: Any, *__: Any, model: Any, optimizer: Any, **___: Any) -> None:
        if state.global_step in self.updates:
            moments = copy.deepcopy(optimizer.state_dict()["state"])  # first, so that a moment is the first use
            self.seen[f"after {state.global_step}"] = (moments, copy.deepcopy(model.state_dict()))


def make(folder: Path, *callbacks: Any, held_out: Any = ROWS, **more: Any) -> Any:
    usual = {"max_steps": 6, "per_device_train_batch_size": 4, "gradient_accumulation_steps": 2, "learning_rate": 0.1}
    arguments = TrainingArguments(str(folder), warmup_steps=1, **QUIET | usual | more)
    return Trainer(Net(), arguments, train_dataset=ROWS, eval_dataset=held_out, callbacks=list(callbacks))


def list_logged(trainer: Any, key: str) -> list[float]:
    return [entry[key] for entry in trainer.state.log_history if key in entry]


def assert_alike(ours: Any, theirs: Any, keys: tuple[str, ...] = ("loss", "eval_loss", "learning_rate")) -> None:
    for key in keys:
        assert list_logged(ours, key) == pytest.approx(list_logged(theirs, key), rel=1e-3), key
    for part in ("model", "optimizer"):
        one, other = (getattr(trainer, part).state_dict() for trainer in (ours, theirs))
        torch.testing.assert_close(one.get("state", one), other.get("state", other), rtol=1e-3, atol=1e-5)
    assert ours.lr_scheduler.last_epoch == theirs.lr_scheduler.last_epoch


class Lit(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.net = Net()
        restart_process()  # a second module stands for a second run of an unseeded script

    def training_step(self, batch: Any, _: int) -> Any:
        return self.net(*batch)["loss"]

    def validation_step(self, batch: Any, _: int) -> None:
        self.log("val_loss", self.net(*batch)["loss"])

    def configure_optimizers(self) -> Any:
        optimizer = torch.optim.Adam(self.parameters(), lr=0.1)
        return [optimizer], [torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.5)]


def assert_same_bits(first: Any, second: Any) -> None:
    torch.testing.assert_close(first.model.state_dict(), second.model.state_dict(), rtol=0, atol=0)
    assert list_logged(first, "eval_loss") == list_logged(second, "eval_loss")


def train_locally(folder: Path, *callbacks: Any, **options: Any) -> Any:
    trainer = make(folder, *callbacks, **EVERY_TWO | options)
    trainer.train()
    return trainer


class Data(lightning.LightningDataModule):
    def __init__(self, shuffle: bool) -> None:
        super().__init__()
        self.shuffle = shuffle

    def train_dataloader(self) -> Any:
        return DataLoader(TensorDataset(X, Y), batch_size=8, shuffle=self.shuffle)

    def val_dataloader(self) -> Any:
        return DataLoader(TensorDataset(X, Y), batch_size=8)


def build_lightning(folder: Path, epochs: int, *callbacks: Any) -> Any:
    saving = ModelCheckpoint(folder, save_last=True, save_top_k=-1)
    return lightning.Trainer(max_epochs=epochs, logger=False, enable_progress_bar=False, callbacks=[saving, *callbacks])


def read_result(trainer: Any) -> Any:
    """Return the weights, the optimizer's state, the learning rate and the step of a trainer of Lightning."""
    optimizer = trainer.optimizers[0]
    weights = trainer.lightning_module.state_dict()
    return weights, optimizer.state_dict()["state"], optimizer.param_groups[0]["lr"], trainer.global_step
