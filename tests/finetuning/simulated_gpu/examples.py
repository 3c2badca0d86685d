"""A plugin with which `test_examples.py` runs the scripts on the GPU, also those that ask for the CPU."""

from __future__ import annotations

from typing import Any

import pytest

import solvent
from tests.finetuning.simulated_gpu.device import GPU


@pytest.fixture(autouse=True)
def _on_gpu(monkeypatch: pytest.MonkeyPatch) -> None:
    from transformers import TrainingArguments  # only after conftest.py has set the library's environment

    initialize = TrainingArguments.__post_init__
    train = solvent.train

    def initialize_for_gpu(arguments: TrainingArguments) -> None:
        arguments.use_cpu = False
        initialize(arguments)

    def train_on_gpu(trainer: Any, *others: Any, **terms: Any) -> None:
        train(trainer, *others, **terms)
        assert (trainer.strategy.root_device if others else trainer.model.device) == GPU

    monkeypatch.setattr(TrainingArguments, "__post_init__", initialize_for_gpu)
    monkeypatch.setattr(solvent, "train", train_on_gpu)
