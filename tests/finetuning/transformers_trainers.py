"""A small trainer of Transformers, and the comparison with its own training."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
import torch
from transformers import Trainer, TrainingArguments

from tests.finetuning import tiny

ROWS = [{"input_ids": (torch.arange(8) + row) % 50, "labels": row % 2} for row in range(20)]
NO_DROPOUT = {"hidden_dropout_prob": 0.0, "attention_probs_dropout_prob": 0.0}


def build_trainer(kind: type = Trainer, callbacks: Any = None, **options: Any) -> Any:
    """Five batches an epoch, in groups of two: so the last group is short."""
    usual = {"per_device_train_batch_size": 4, "gradient_accumulation_steps": 2, "num_train_epochs": 2}
    usual |= {"learning_rate": 1e-3, "logging_steps": 1, "disable_tqdm": True}
    wanted = TrainingArguments("out", **usual | options)
    return kind(tiny.build_bert(**NO_DROPOUT), wanted, train_dataset=ROWS, eval_dataset=ROWS, callbacks=callbacks)


def logged(trainer: Any, name: str = "loss") -> list[float]:
    return [entry[name] for entry in trainer.state.log_history if name in entry]


def assert_trains_alike(build: Callable[[], Any]) -> Any:
    theirs = build()
    expected = theirs.train()
    ours = build()
    output = tiny.train_locally(ours)
    assert (type(output), output.global_step) == (type(expected), expected.global_step)
    assert output.training_loss == pytest.approx(expected.training_loss, rel=1e-3)
    for name in ("loss", "learning_rate", "eval_loss", "epoch"):
        assert logged(ours, name) == pytest.approx(logged(theirs, name), rel=1e-3), name
    return ours
