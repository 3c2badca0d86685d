"""A task file whose trainer logs every update. Tests make it long by lowering the gas of a part."""

from __future__ import annotations

from typing import Any

import torch
from torch import Tensor, nn
from transformers import Trainer, TrainingArguments

X = (torch.arange(96.0) ** 2 % 17 / 8 - 1).reshape(16, 6)
Y = X[:, :3].argmax(1)
ROWS = [{"x": x, "labels": y} for x, y in zip(X, Y, strict=True)]
OPTIONS: dict[str, Any] = {
    "max_steps": 8,
    "per_device_train_batch_size": 4,
    "gradient_accumulation_steps": 2,
    "learning_rate": 0.1,
    "logging_steps": 1,
    "save_strategy": "no",
    "use_cpu": True,
    "disable_tqdm": True,
    "report_to": "none",
}


class Classifier(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.layer = nn.Linear(6, 3)
        for parameter in self.parameters():
            parameter.data = (torch.arange(parameter.numel()) ** 2 % 7 / 4 - 0.5).view_as(parameter)

    def forward(self, x: Tensor, labels: Tensor) -> dict[str, Tensor]:
        return {"loss": nn.functional.cross_entropy(self.layer(x), labels)}


def build_trainer(**options: Any) -> Any:
    return Trainer(Classifier(), TrainingArguments("out", **OPTIONS | options), train_dataset=ROWS, eval_dataset=ROWS)


def build() -> Any:
    return build_trainer()
