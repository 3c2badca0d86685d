"""The user's script of `finetune` for an encoder: a ``Trainer`` trains all weights of a text classifier.

``python -m solvent.bench.training.encoder JOB SETTINGS FOLDER``, where JOB is ``download``, ``pytorch`` or ``solvent``,
and SETTINGS are the fields of `Settings` as JSON. Its last line is JSON.
"""

from __future__ import annotations

import json
import math
import random
import sys
import time
from dataclasses import dataclass
from importlib import import_module
from pydoc_data.topics import topics
from typing import Any

from solvent.bench.training.submitter_profile import profiling

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
EPOCHS = 3
STEPS = 30
BATCH_SIZE = 16
HELD_OUT = 128
CHAPTERS = ("compound", "specialnames", "string-methods", "types")
"""The classes: a text is an excerpt from one of these chapters of Python's documentation."""
TOKENS = 16
SPREAD = 0.55
"""The standard deviation of the logarithm of a text's length."""
MAX_LENGTH_FACTOR = 4
"""Texts are cut at this many times the median length."""


@dataclass(frozen=True)
class Settings:
    """A job: ``steps`` in each epoch, on texts with a median length of ``tokens``."""

    model: str = MODEL
    steps: int = STEPS
    tokens: int = TOKENS
    loads_best: bool = False
    """The trainer's ``load_best_model_at_end``."""


def draw_samples(tokenizer: Any, count: int, median_tokens: int, seed: int) -> list[dict[str, Any]]:
    """Return tokenized excerpts of log-normal lengths, each labelled with its chapter."""
    generator = random.Random(seed)
    chapters = [topics[name].split() for name in CHAPTERS]
    samples = []
    for _ in range(count):
        label = generator.randrange(len(chapters))
        length = round(generator.lognormvariate(math.log(median_tokens), SPREAD))
        length = min(max(length, 4), MAX_LENGTH_FACTOR * median_tokens)
        first = generator.randrange(len(chapters[label]) - length)
        excerpt = " ".join(chapters[label][first : first + length])  # a word has at least one token
        samples.append({**tokenizer(excerpt, truncation=True, max_length=length), "labels": label})
    return samples


def build_trainer(settings: Settings, folder: str) -> Any:
    """Return a trainer that pads each batch to its longest text, and evaluates and saves after each epoch."""
    transformers = import_module("transformers")
    transformers.set_seed(0)
    tokenizer = transformers.AutoTokenizer.from_pretrained(settings.model)
    model = transformers.AutoModelForSequenceClassification.from_pretrained(settings.model, num_labels=len(CHAPTERS))
    arguments = transformers.TrainingArguments(
        folder,
        num_train_epochs=EPOCHS,
        per_device_train_batch_size=BATCH_SIZE,
        per_device_eval_batch_size=BATCH_SIZE,
        learning_rate=1e-4,
        weight_decay=0.01,
        warmup_steps=5,
        logging_steps=min(10, settings.steps),
        eval_strategy="epoch",
        save_strategy="epoch",
        load_best_model_at_end=settings.loads_best,
        report_to="none",
        use_cpu=True,
        disable_tqdm=True,
    )
    return transformers.Trainer(
        model,
        arguments,
        train_dataset=draw_samples(tokenizer, settings.steps * BATCH_SIZE, settings.tokens, seed=0),
        eval_dataset=draw_samples(tokenizer, HELD_OUT, settings.tokens, seed=1),
        processing_class=tokenizer,
    )


def run(job: str, settings: str, folder: str) -> dict[str, Any]:
    """Do a job. Building the trainer fills the hub's local cache."""
    trainer = build_trainer(Settings(**json.loads(settings)), folder)
    if job == "download":
        return {}
    began = time.process_time()
    profile: dict[str, float] = {}
    if job == "pytorch":
        trainer.train()
    else:
        with profiling() as profile:
            import solvent

            solvent.train(trainer, budget=100_000)
    losses = [entry["loss"] for entry in trainer.state.log_history if "loss" in entry]
    return {"last_loss": float(losses[-1]), "training_cpu_seconds": time.process_time() - began, "profile": profile}


if __name__ == "__main__":
    print(json.dumps(run(*sys.argv[1:])))
