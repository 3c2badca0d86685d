"""A trainer's task is compared with ``trainer.train()`` itself, which shows any misreading of it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import torch
from datasets import Dataset
from peft import LoraConfig, get_peft_model
from transformers import Trainer, TrainingArguments
from trl import SFTConfig, SFTTrainer

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.trainers import find_loop, loop
from solvent.ml.capture.frontends.trainers.guards.transcript import read_options
from solvent.ml.capture.host.user_code import is_users
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.samples.recording import Recorder
from solvent.ml.training.bundle import Bundle
from tests.finetuning.tiny import build_bert, build_llama, build_tokenizer, list_rows

pytestmark = pytest.mark.filterwarnings("ignore")
USUAL: dict[str, Any] = {
    "max_steps": 3,
    "warmup_steps": 1,
    "per_device_train_batch_size": 2,
    "gradient_accumulation_steps": 2,
    "learning_rate": 1e-3,
    "report_to": "none",
    "use_cpu": True,
    "save_strategy": "no",
}


def classifier(folder: Path) -> Any:
    """With dropout, dynamic padding and token types."""
    tokenizer = build_tokenizer()
    rows = [{**tokenizer(row["text"]), "labels": row["label"]} for row in list_rows("reviews", 12)]
    rows = [row | {"token_type_ids": [row["labels"]] * len(row["input_ids"])} for row in rows]
    tokenizer.model_input_names = ["input_ids", "token_type_ids", "attention_mask"]
    model = get_peft_model(build_bert(), LoraConfig(task_type="SEQ_CLS", lora_dropout=0.1))
    return Trainer(model, TrainingArguments(str(folder), **USUAL), train_dataset=rows, processing_class=tokenizer)


def compile_trainer(trainer: Any, folder: Path) -> Bundle:
    found = find_loop(trainer)
    assert found is not None
    return compile_task(found.record(), folder / "task")


@pytest.mark.thorough
def test_a_classifier_with_dropout_and_warm_up_agrees(tmp_path: Path) -> None:
    trainer = classifier(tmp_path)
    before = [one.clone() for one in trainer.model.parameters()]
    assert compile_trainer(trainer, tmp_path).compared_steps == 3
    assert all(map(torch.equal, before, trainer.model.parameters()))
    assert not trainer.state.global_step


def test_a_default_that_loading_adds_to_an_optimizer_is_not_taken_for_a_changed_option() -> None:
    optimizer = torch.optim.Adafactor([torch.zeros(2, requires_grad=True)])
    before = read_options(optimizer)
    optimizer.load_state_dict(optimizer.state_dict())
    assert read_options(optimizer) == before


@pytest.mark.thorough
def test_chats_agree_on_a_model_in_half_precision(tmp_path: Path) -> None:
    trainer = SFTTrainer(
        build_llama().bfloat16(),
        SFTConfig(str(tmp_path), bf16=False, **USUAL),
        train_dataset=Dataset.from_list(list_rows("chats", 12)),
        processing_class=build_tokenizer(),
        peft_config=LoraConfig(task_type="CAUSAL_LM", lora_dropout=0.1),
    )
    bundle = compile_trainer(trainer, tmp_path)
    assert bundle.compared_steps == 3
    assert "not run" not in bundle.comparison_note
    assert (bundle.compared_loop in ("trainer.train()", "trainer.fit()"), bundle.summary) == (True, "")


@pytest.mark.thorough(except_cases=["weight"])
@pytest.mark.parametrize("misreading", ["field", "weight"])
def test_a_misread_trainer_is_refused(misreading: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Misreading(Recorder):
        def add(self, batch: Any, weight: float = 1.0) -> None:
            if misreading == "field":
                batch = {name: one * 0 if "token_type" in name else one for name, one in batch.items()}
            super().add(batch, weight * 1.02 if misreading == "weight" else weight)

    monkeypatch.setattr(loop, "Recorder", Misreading)
    with pytest.raises(DifferentTraining, match="compared with your own loop, after step 1"):
        compile_trainer(classifier(tmp_path), tmp_path)


def test_a_stock_llama_is_not_taken_for_the_users_code_whose_every_batch_needs_a_digest(tmp_path: Path) -> None:
    rows = [{"input_ids": [4, 5, 6], "labels": [4, 5, 6]}] * 12
    found = find_loop(Trainer(build_llama(), TrainingArguments(str(tmp_path), **USUAL), train_dataset=rows))
    assert found is not None
    found.record()
    assert not found._guard.has_users_loss
    assert is_users("kernels")
