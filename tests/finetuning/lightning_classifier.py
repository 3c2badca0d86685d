"""A small Lightning classifier, with its loader and trainer."""

from __future__ import annotations

from typing import Any

import lightning
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset
from torchmetrics.classification import MulticlassAccuracy

from tests.finetuning import tiny

POINTS = torch.randn(40, 4, generator=torch.Generator().manual_seed(0))
LOADER = DataLoader(TensorDataset(POINTS, (POINTS[:, 0] > 0).long()), 8)


class Classifier(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        torch.manual_seed(0)
        self.layers = nn.Sequential(nn.Linear(4, 8), nn.Dropout().eval(), nn.Tanh(), nn.Linear(8, 2))
        tiny.as_pretrained(self)
        self.accuracy, self.factor = MulticlassAccuracy(2), 1.0

    def training_step(self, batch: Any, batch_idx: int) -> Any:
        logits = self.layers(batch[0])
        loss = self.factor * nn.functional.cross_entropy(logits, batch[1])
        self.log_dict({"loss": loss.item(), "accuracy": self.accuracy(logits, batch[1])})
        return {"loss": loss}

    def validation_step(self, batch: Any, batch_idx: int) -> None:
        self.log("val_loss", nn.functional.cross_entropy(self.layers(batch[0]), batch[1]))

    def configure_optimizers(self) -> Any:
        optimizer = torch.optim.Adam(self.parameters(), 0.05)
        return [optimizer], [torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5)]


def build_trainer(**options: Any) -> Any:
    return lightning.Trainer(**{"max_epochs": 3, "enable_progress_bar": False, "logger": False} | options)
