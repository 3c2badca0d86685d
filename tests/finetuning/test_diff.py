"""`solvent diff` compares a trainer's local run with one that a chain has divided into tasks."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from transformers import LlamaConfig, LlamaForCausalLM, Trainer, TrainingArguments

import solvent
from solvent.certificates.verifying import verify_unanchored
from solvent.ml.capture.batches import packing
from solvent.ml.certificates.diff.folders import compare_folders
from solvent.ml.certificates.diff.samples import is_packed
from solvent.ml.certificates.diff.trainings import list_trainings
from solvent.ml.certificates.parts import list_parts
from solvent.ml.submitter.train_call.trainers import division
from solvent.runtime.pallets import workers
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.thorough, pytest.mark.usefixtures("library_warnings", "elsewhere")]


class Regression(nn.Module):
    def __init__(self, dropout: float) -> None:
        super().__init__()
        self.dropout = nn.Dropout(dropout)
        self.weight = nn.Parameter(torch.ones(4, 1))

    def forward(self, x: Tensor, labels: Tensor) -> dict[str, Tensor]:
        return {"loss": nn.functional.mse_loss(self.dropout(x) @ self.weight, labels)}


class Centering(Regression):
    def forward(self, x: Tensor, labels: Tensor) -> dict[str, Tensor]:
        return super().forward(x - x.mean(0), labels)


def train(
    name: str, terms: dict[str, Any], dropout: float = 0.0, edited_row: int | None = None, is_short: bool = False
) -> Path:
    """Train one epoch in the rows' order, with a checkpoint after each third.

    :param is_short: Whether the last batch is short, and so needs a step program of its own.
    """
    row_count, size = (17, 3) if is_short else (12, 2)
    rows = [
        {"x": torch.full((4,), row / 8), "labels": torch.tensor([float(row == edited_row)])} for row in range(row_count)
    ]
    settings = {"per_device_train_batch_size": size, "num_train_epochs": 1, "train_sampling_strategy": "sequential"}
    arguments = TrainingArguments(
        f"{name}-out", save_steps=2, learning_rate=0.1, max_grad_norm=0, use_cpu=True, **settings
    )
    model = Centering(dropout) if is_short else Regression(dropout)
    solvent.train(Trainer(model, arguments, None, rows), certify=name, include_data=True, **terms)
    return Path(name)


@pytest.mark.parametrize("is_cut", [False, True])
def test_parts_are_no_difference_unless_they_draw_other_dropout(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch, is_cut: bool
) -> None:
    monkeypatch.setattr(division, "_can_start_unsettled", lambda *_: is_cut)
    monkeypatch.setattr(division, "_try_one_task", lambda *_: False)
    notebook.wait_for(lambda: len(list(notebook.client.items(workers.KNOWLEDGE))) == 2)  # else no part is cut
    in_parts = train("parts", notebook.terms)
    assert len(json.loads((in_parts / "certificate.json").read_text())["predicate"]["tasks"]) == 3
    report = compare_folders(train("local", {"local": True}), in_parts)
    assert (report.is_equal, report.uncompared) == (True, [])

    report = compare_folders(train("edited", {"local": True}, edited_row=9), in_parts)
    assert [cause.where for cause in report.causes] == [{"field": "labels", "row": 9}]
    assert any("order of the recorded batches, not of your dataset" in remark for remark in report.remarks)

    report = compare_folders(train("local-dropout", {"local": True}, 0.5), train("dropout", notebook.terms, 0.5))
    assert [(cause.subject, cause.where) for cause in report.causes] == [("parts", {"step": 2})] * is_cut
    assert bool(report.results) == is_cut


def test_cut_parts_with_short_batches_are_one_training(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(division, "_can_start_unsettled", lambda *_: True)
    monkeypatch.setattr(division, "_try_one_task", lambda *_: False)
    notebook.wait_for(lambda: len(list(notebook.client.items(workers.KNOWLEDGE))) == 2)
    in_parts = train("parts", notebook.terms, is_short=True)
    verified = solvent.verify_by_replay(in_parts)
    plans = [verified.certified.get_plan(part.spec) for part in list_parts(verified.certified)]
    assert [len(plan.programs) for plan in plans] == [2, 1, 2]
    report = compare_folders(train("local", {"local": True}, is_short=True), in_parts)
    assert (report.is_equal, report.uncompared) == (True, [])


def pad(rows: list[dict[str, list[int]]]) -> dict[str, Tensor]:
    def stack(name: str, value: int) -> Tensor:
        return nn.utils.rnn.pad_sequence([torch.tensor(row[name]) for row in rows], True, value)

    mask = (stack("input_ids", -1) >= 0).long()
    return {"input_ids": stack("input_ids", 0), "attention_mask": mask, "labels": stack("labels", -100)}


def finetune(name: str, is_ragged: bool, **changes: Any) -> Path:
    """Train a tiny language model for an epoch, on rows that have other numbers of labels."""
    torch.manual_seed(0)
    sizes = {"vocab_size": 40, "hidden_size": 8, "intermediate_size": 8, "num_attention_heads": 1}
    model = LlamaForCausalLM(LlamaConfig(num_hidden_layers=1, **sizes))
    tokens = [list(range(row, row + (4 + row % 5 * 3 if is_ragged else 6))) for row in range(16)]
    rows = [{"input_ids": ids, "labels": [-100] * (ids[0] % 4) + ids[ids[0] % 4 :]} for ids in tokens]
    settings = {"per_device_train_batch_size": 2, "gradient_accumulation_steps": 2, "num_train_epochs": 1}
    settings |= {"learning_rate": 1e-3, "weight_decay": 0.01, "warmup_steps": 1, "data_seed": 1, **changes}
    arguments = TrainingArguments(f"{name}-out", save_strategy="no", use_cpu=True, **settings)
    trainer = Trainer(model, arguments, pad, rows)
    request = solvent.Request(seed=0)
    solvent.train(trainer, certify=name, include_data=True, local=True, compare=False, request=request)
    return Path(name)


@pytest.mark.parametrize("is_ragged", [False, True])
def test_a_trainers_arguments_are_named(is_ragged: bool) -> None:
    first = finetune("first", is_ragged)
    assert is_packed(list_trainings(verify_unanchored(first))[0].spec.data) == is_ragged

    def compare(**changes: Any) -> dict[str, str]:
        report = compare_folders(first, finetune("-".join(changes), is_ragged, **changes))
        return {cause.subject: cause.text for cause in report.causes}

    causes = compare(weight_decay=0.1, adam_beta2=0.95, max_grad_norm=0.5, data_seed=2)
    assert causes.keys() == {"weight decay", "betas", "gradient clipping", "order"}, causes
    assert causes["weight decay"].startswith("0.01 in A, 0.1 in B, for ")
    assert causes["order"].startswith("the same rows are in another order")
    causes = compare(gradient_accumulation_steps=1, max_steps=4)
    assert causes["batch size" if is_ragged else "gradient accumulation"].endswith(
        "4 in A, 2 in B" if is_ragged else "2 in A, 1 in B"
    )
    assert not causes.keys() & {"learning rates", "steps", "program"}, causes


def test_rows_of_several_lengths_have_only_the_users_samples(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packing, "LAYER_GAS", 0)
    monkeypatch.setattr(packing, "CHECKED_STEPS", 0)
    folder = finetune("packed", is_ragged=True, per_device_train_batch_size=1, gradient_accumulation_steps=1)
    (training,) = list_trainings(verify_unanchored(folder))
    assert len(training.programs) > 1
    assert len(training.samples) == 16
