"""Chats in rows of several lengths train as in the library's own loop."""

from __future__ import annotations

import numpy as np
import pytest
import torch
import trl
from datasets import Dataset
from peft import LoraConfig
from torch.nn.utils.rnn import pad_sequence
from torch.utils.data import DataLoader
from transformers import Trainer, TrainingArguments

from solvent.ml.capture.batches import packed_steps, packing, trials
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
from tests.finetuning import tiny
from tests.finetuning.transformers_trainers import logged
from tests.ml.capture.batches.recorded import assert_same_training, record, train_in_pytorch
from tests.support.backends import Backend

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
LENGTHS = [9, 60, 7, 8, 6, 9, 5, 7, 8, 6, 9, 7, 10, 5, 6, 8, 9, 7, 6]
TEXTS = [
    torch.randint(6, 64, (size,), generator=torch.Generator().manual_seed(seed)) for seed, size in enumerate(LENGTHS)
]
ARGUMENTS = {"use_cpu": True, "bf16": False, "num_train_epochs": 1, "logging_steps": 1, "save_strategy": "no"}
ARGUMENTS |= {"optim": "sgd", "learning_rate": 0.1, "disable_tqdm": True, "report_to": "none"}


@pytest.fixture
def free_programs(monkeypatch):
    """Let further lengths pay even in a tiny training."""
    monkeypatch.setattr(packing, "LAYER_GAS", 0)
    monkeypatch.setattr(packing, "CHECKED_STEPS", 0)


def collate(texts):
    """Collate texts whose first two tokens are a prompt."""
    tokens = pad_sequence(texts, batch_first=True)
    is_answer = (tokens != 0) & (torch.arange(tokens.shape[1]) >= 2)
    return {"input_ids": tokens, "attention_mask": (tokens != 0).long(), "labels": tokens.where(is_answer, -100)}


def own_loss(model, batch):
    return model(**batch).loss


def list_updates(size=2):
    return [[(collate(TEXTS[first : first + size]), 1.0)] for first in range(0, len(TEXTS), size)]


def arrange(loss=own_loss):
    model = tiny.build_llama()
    return from_recording(record(list_updates()), model, loss, torch.optim.SGD(model.parameters())).arrangement


def list_lengths(arranged):
    """Return the lengths of the packed rows, in ascending order."""
    assert arranged.is_packed
    return sorted(length for (_, length), _ in arranged.list_read_shapes("input_ids"))


def build_sft(**options):
    wanted = trl.SFTConfig("out", per_device_train_batch_size=2, gradient_accumulation_steps=2, **ARGUMENTS | options)
    chats = Dataset.from_list([{"input_ids": text.tolist()} for text in TEXTS])
    lora = LoraConfig(task_type="CAUSAL_LM", init_lora_weights=False)
    trainer = trl.SFTTrainer(
        tiny.build_llama(), wanted, None, chats, processing_class=tiny.build_tokenizer(), peft_config=lora
    )
    tiny.as_pretrained(trainer.model)
    return trainer


def build_trainer(size, accumulation, counts_tokens=True):
    sizes = {"per_device_train_batch_size": size, "gradient_accumulation_steps": accumulation}
    wanted = TrainingArguments("out", remove_unused_columns=False, **sizes, **ARGUMENTS)
    trainer = Trainer(tiny.build_llama(), wanted, data_collator=collate, train_dataset=TEXTS)
    trainer.model_accepts_loss_kwargs = counts_tokens
    return trainer


TRAINERS = {
    "sft": build_sft,
    "sft without padding": lambda: build_sft(padding_free=True, max_length=None),
    "a mean for each micro-batch": lambda: build_trainer(2, 3, counts_tokens=False),
    "one chat an update": lambda: build_trainer(1, 1),
}


@pytest.mark.thorough(except_cases=["sft"])
@pytest.mark.usefixtures("free_programs")
@pytest.mark.parametrize("name", TRAINERS)
def test_a_trainer_gets_its_own_weights_and_logs(name):
    build = TRAINERS[name]
    assert len(list_lengths(find_loop(build()).record().arrangement)) > 1
    theirs = build()
    theirs.train()
    ours = build()
    Backend().train(ours)
    torch.testing.assert_close(ours.model.state_dict(), theirs.model.state_dict(), rtol=0, atol=2e-6)
    for metric in ("loss", "grad_norm", "learning_rate", "num_tokens", "epoch"):
        assert logged(ours, metric) == pytest.approx(logged(theirs, metric), rel=1e-4), metric


@pytest.mark.thorough
@pytest.mark.usefixtures("free_programs")
def test_the_longest_row_holds_a_longer_held_out_chat(tmp_path):
    model = tiny.build_llama()
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    held_out = DataLoader([torch.cat(TEXTS[:3]), TEXTS[0]], 2, collate_fn=collate)
    loader = DataLoader(TEXTS, 2, collate_fn=collate)
    config = from_objects(model, None, optimizer, loader, epochs=1, validation=held_out)
    assert list_lengths(config.arrangement)[0] < max(LENGTHS)
    assert list_lengths(config.arrangement)[-1] == sum(LENGTHS[:3])
    bundle = assert_same_training(config, tmp_path, train_in_pytorch(model, own_loss, optimizer, list_updates()))
    assert bundle.record.test_samples == 2


def test_a_tiny_training_does_not_pay_for_a_second_program():
    assert len(list_lengths(arrange())) == 1


@pytest.mark.usefixtures("free_programs")
@pytest.mark.parametrize("limit", [ProgramLimit.PRIVATE, ProgramLimit.TOLERANT, ProgramLimit.OLD_RUNTIME])
def test_a_limited_task_has_rows_of_one_length(limit):
    with limiting_programs(limit):
        assert len(list_lengths(arrange())) == 1


@pytest.mark.usefixtures("free_programs")
def test_more_steps_than_an_order_can_name_have_one_length(monkeypatch):
    monkeypatch.setattr(packed_steps, "MAX_ORDER", len(list_updates()) - 1)
    assert len(list_lengths(arrange())) == 1


@pytest.mark.usefixtures("free_programs")
def test_each_length_is_tried_even_if_no_whole_update_is(monkeypatch):
    monkeypatch.setattr(trials, "LARGE_MODEL", 0)
    arranged = arrange()
    lengths = list_lengths(arranged)
    tried = {fields["input_ids"].shape[1] for trial in arranged.trials for _, fields in trial.stored}
    assert len(lengths) > 1
    assert tried >= set(lengths)

    def differs_in_short_rows(model, batch):
        is_short_row = "position_ids" in batch and batch["input_ids"].shape[1] == lengths[0]
        return own_loss(model, batch) * (2 if is_short_row else 1)

    doubted = arrange(differs_in_short_rows)
    with limiting_programs(ProgramLimit.OLD_RUNTIME):
        np.testing.assert_equal(doubted.data.fields, arrange().data.fields)
    assert len(list_lengths(doubted)) == 1
