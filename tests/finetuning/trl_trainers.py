"""TRL's trainers, with settings for short and repeatable runs."""

from __future__ import annotations

import importlib
from typing import Any

import trl
from datasets import Dataset

from tests.finetuning import tiny

SETTINGS: dict[str, Any] = {
    "output_dir": "out",
    "use_cpu": True,
    "bf16": False,
    "per_device_train_batch_size": 4,
    "num_train_epochs": 2,
    "optim": "sgd",  # unlike Adam, it shows a gradient of the wrong size
    "learning_rate": 0.05,
    "save_strategy": "no",
    "disable_tqdm": True,
}
NO_DROPOUT = {"hidden_dropout_prob": 0.0, "attention_probs_dropout_prob": 0.0}


def build_trl(method: str, model: Any, rows: Any, options: dict[str, Any], **keywords: Any) -> Any:
    library = trl if hasattr(trl, f"{method}Trainer") else importlib.import_module(f"trl.experimental.{method.lower()}")
    tokenizer = tiny.build_tokenizer()
    tokenizer.bos_token = tokenizer.eos_token
    arguments = getattr(library, f"{method}Config")(**SETTINGS | options)
    return getattr(library, f"{method}Trainer")(
        model, args=arguments, train_dataset=Dataset.from_list(rows), processing_class=tokenizer, **keywords
    )
