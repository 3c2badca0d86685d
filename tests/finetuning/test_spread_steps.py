"""The steps of a ``Trainer``'s language model can be split for ``--spread``, and keep their bits."""

from __future__ import annotations

import random
from dataclasses import replace
from pathlib import Path
from typing import Any

import peft
import pytest
import torch
import transformers

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.exact.executor import Executor
from solvent.ml.training.local import local_job, programs
from solvent.ml.training.replay import Inputs, StepRunner
from solvent.ml.workers.cluster.split import split_step
from tests.finetuning import tiny
from tests.ml.workers.cluster.split_steps import assert_same_bits


def load_base(base: str, folder: Path) -> Any:
    if base != "nf4":
        return tiny.build_llama().to(getattr(torch, base))
    tiny.build_llama().save_pretrained(folder)
    settings = transformers.BitsAndBytesConfig(load_in_4bit=True, bnb_4bit_quant_type="nf4")
    return transformers.AutoModelForCausalLM.from_pretrained(folder, quantization_config=settings, device_map="cpu")


@pytest.mark.thorough
@pytest.mark.usefixtures("library_warnings")
@pytest.mark.parametrize("base", ["float32", "bfloat16", "nf4"])
def test_packed_rows_are_split_without_gradient_accumulation(tmp_path: Path, base: str) -> None:
    draw = random.Random(0)
    rows = [[draw.randrange(4, len(tiny.WORDS)) for _ in range(draw.randint(4, 60))] for _ in range(24)]
    adapters = peft.LoraConfig(task_type="CAUSAL_LM", lora_dropout=0.1, target_modules="all-linear")
    arguments = transformers.TrainingArguments(
        str(tmp_path), max_steps=3, per_device_train_batch_size=8, use_cpu=True, report_to="none"
    )
    trainer = transformers.Trainer(
        peft.get_peft_model(load_base(base, tmp_path / "base"), adapters),
        arguments,
        train_dataset=[{"input_ids": row} for row in rows],
        data_collator=transformers.DataCollatorForLanguageModeling(tiny.build_tokenizer(), mlm=False),
    )
    bundle = compile_task(replace(find_loop(trainer).record(), compare=False), tmp_path / "task")
    assert bundle.record.steps > 2 * len(bundle.update_ends)
    train, init = programs(bundle)
    assert split_step(train).compute_gradients.gas > 0.9 * train.gas
    assert (base == "float32") == all(kind.dtype == "f32" for _, _, kind in train.state)
    job, inputs = local_job(bundle, train, 0)
    start = Executor(init).run_step(bundle.start, job, 0, {}, inputs.scalars(0)).state
    assert_same_bits(StepRunner(train, job, Inputs(inputs.arrays, inputs.table)), start, reload_at=1)
