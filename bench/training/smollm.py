"""The user's script of `finetune`: LoRA on a hub's language model with a ``Trainer``.

``python -m solvent.bench.training.smollm JOB MODEL STEPS BATCH_SIZE TOKENS FOLDER``, where JOB is ``download``,
``pytorch`` or ``solvent``. Its last line is JSON.
"""

from __future__ import annotations

import json
import os
import sys
import time
from importlib import import_module
from pydoc_data.topics import topics
from typing import Any

from solvent.bench.training.submitter_profile import profiling


def download(name: str) -> dict[str, Any]:
    """Fill the hub's local cache, and return the prefix of the repository's URLs."""
    hub = import_module("huggingface_hub")
    url = hub.hf_hub_url(name, "config.json")
    for file in ("config.json", "model.safetensors", "tokenizer.json", "tokenizer_config.json"):
        hub.hf_hub_download(name, file)
    return {"prefix": url.removesuffix("main/config.json")}


def build_trainer(
    name: str, dtype: str, steps: int, batch_size: int, tokens: int, folder: str, accumulation: int = 1
) -> Any:
    """Add adapters of rank 8 to all linear layers, to train them on full rows of Python's language reference."""
    peft, transformers = import_module("peft"), import_module("transformers")
    transformers.set_seed(0)
    text = "".join(topics.values()) * 2
    row_count = steps * accumulation * batch_size
    ids = transformers.AutoTokenizer.from_pretrained(name)(text[: 8 * row_count * tokens])["input_ids"]
    rows = [ids[first : first + tokens] for first in range(0, len(ids) - tokens, tokens)][:row_count]
    base = transformers.AutoModelForCausalLM.from_pretrained(name, dtype=dtype)
    model = peft.get_peft_model(base, peft.LoraConfig(task_type="CAUSAL_LM", r=8, target_modules="all-linear"))
    arguments = transformers.TrainingArguments(
        folder,
        max_steps=steps,
        per_device_train_batch_size=batch_size,
        gradient_accumulation_steps=accumulation,
        learning_rate=2e-4,
        logging_steps=1,
        save_strategy="no",
        report_to="none",
        use_cpu=True,
        disable_tqdm=True,
    )
    return transformers.Trainer(model, arguments, train_dataset=[{"input_ids": row, "labels": row} for row in rows])


def train_with_solvent(trainer: Any) -> None:
    """Train on the chain at SOLVENT_URL, with the URL policy that its workers have."""
    import solvent
    from solvent.downloads.url_policy import Reach
    from solvent.ml.submitter.request import Request
    from solvent.ml.submitter.tasks.task_files import Hosting

    reach = Reach(allowed=tuple(os.environ.get("SOLVENT_ALLOW_URLS", "").split()))
    solvent.train(trainer, budget=100_000, request=Request(hosting=Hosting(reach=reach)))


def run(job: str, name: str, steps: str, batch_size: str, tokens: str, folder: str) -> dict[str, Any]:
    """Do a job. PyTorch loads the weights as float32, and Solvent as they are stored; both compute in float32."""
    if job == "download":
        return download(name)
    dtype = "float32" if job == "pytorch" else "auto"
    trainer, began = build_trainer(name, dtype, int(steps), int(batch_size), int(tokens), folder), time.process_time()
    profile: dict[str, float] = {}
    if job == "pytorch":
        trainer.train()
    else:
        with profiling() as profile:
            train_with_solvent(trainer)
    losses = [entry["loss"] for entry in trainer.state.log_history if "loss" in entry]
    return {"last_loss": float(losses[-1]), "training_cpu_seconds": time.process_time() - began, "profile": profile}


if __name__ == "__main__":
    print(json.dumps(run(*sys.argv[1:])))
