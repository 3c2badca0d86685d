"""A plugin with which `test_examples.py` runs the scripts on the GPU, also those that ask for the CPU."""

from __future__ import annotations

from typing import Any

import pytest
import torch

import solvent
from tests.finetuning.simulated_gpu.device import GPU

torch.compiler.set_stance("force_eager")  # bitsandbytes would try to compile Metal kernels in every call


@pytest.fixture(autouse=True)
def _on_gpu(monkeypatch: pytest.MonkeyPatch) -> None:
    # only after conftest.py has set the library's environment
    from transformers import AutoModelForCausalLM, TrainingArguments

    initialize = TrainingArguments.__post_init__
    load = AutoModelForCausalLM.from_pretrained
    train = solvent.train

    def initialize_for_gpu(arguments: TrainingArguments) -> None:
        arguments.use_cpu = False
        initialize(arguments)

    def load_on_gpu(name: str, **options: Any) -> Any:
        model = load(name, **options)
        return model.to(GPU) if "device_map" in options else model  # as `device_map="auto"` would

    def train_on_gpu(trainer: Any, *others: Any, **terms: Any) -> None:
        train(trainer, *others, **terms)
        assert (trainer.strategy.root_device if others else trainer.model.device) == GPU

    monkeypatch.setattr(TrainingArguments, "__post_init__", initialize_for_gpu)
    monkeypatch.setattr(AutoModelForCausalLM, "from_pretrained", load_on_gpu)
    monkeypatch.setattr(solvent, "train", train_on_gpu)
