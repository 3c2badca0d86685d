"""A script for ``torchrun``: each way to call `solvent.train` in two processes. Rank 0 prints what happens as JSON."""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from typing import Any

import torch
from accelerate import Accelerator
from torch import nn
from torch.utils.data import DataLoader, DistributedSampler, TensorDataset
from transformers import Trainer, TrainingArguments

import solvent
from solvent.runtime.errors import SolventError

RANK = int(os.environ.get("RANK", "0"))


def build_objects(
    wrap: Callable[[nn.Module], nn.Module] = lambda model: model, is_shared: bool = False
) -> tuple[Any, ...]:
    torch.manual_seed(0)
    model = wrap(nn.Sequential(nn.Linear(3, 2), nn.BatchNorm1d(2)))
    rows = TensorDataset(torch.randn(16, 3), torch.arange(16) % 2)
    sampler = DistributedSampler(rows) if is_shared else None
    return model, torch.optim.SGD(model.parameters(), lr=0.1), DataLoader(rows, batch_size=4, sampler=sampler)


def train(model: Any, optimizer: Any, loader: Any) -> None:
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, loader, steps=2, local=True)


def train_with_trainer() -> None:
    arguments = TrainingArguments("out", use_cpu=True, per_device_train_batch_size=4, gradient_accumulation_steps=3)
    solvent.train(Trainer(nn.Linear(2, 2), arguments, train_dataset=[{"input": [0.0, 1.0]}] * 8), local=True)


def observe(call: Callable[[], object]) -> str:
    try:
        call()
    except SolventError as error:
        return str(error)
    return ""


if __name__ == "__main__":
    outcomes = {
        "trainer": observe(train_with_trainer),
        "accelerate": observe(lambda: train(*Accelerator(cpu=True).prepare(*build_objects()))),
        "ddp": observe(lambda: train(*build_objects(nn.parallel.DistributedDataParallel, is_shared=True))),
    }
    if RANK == 0:
        outcomes["alone"] = observe(lambda: train(*build_objects()))
        print(json.dumps(outcomes))
