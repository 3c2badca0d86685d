"""Models that `peft` wraps train on every field, and keep their frozen random tensors."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import torch
from peft import LoraConfig, VeraConfig, get_peft_model
from transformers import (
    BertConfig,
    BertForSequenceClassification,
    BertForTokenClassification,
    LlamaConfig,
    LlamaForCausalLM,
)

from solvent.ml.capture.init.provenance import noting_origins
from tests.ml.capture.by_hand import assert_trains_as, compiled, first_tensors

SIZES: dict[str, Any] = {
    "vocab_size": 20,
    "hidden_size": 16,
    "intermediate_size": 32,
    "num_hidden_layers": 1,
    "num_attention_heads": 2,
    "initializer_range": 0.3,
}
BERT = BertConfig(**SIZES, hidden_dropout_prob=0.0, attention_probs_dropout_prob=0.0)
RANDOM = torch.Generator().manual_seed(0)
TOKENS = torch.randint(1, 20, (16, 8), generator=RANDOM)
KINDS = torch.randint(2, (16, 8), generator=RANDOM)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("task", "kind", "labels"),
    [("SEQ_CLS", BertForSequenceClassification, KINDS[:, 3]), ("TOKEN_CLS", BertForTokenClassification, KINDS)],
)
def test_lora_gets_token_types_and_positions(task: str, kind: Any, labels: torch.Tensor, tmp_path: Path) -> None:
    data = {"input_ids": TOKENS, "token_type_ids": KINDS, "position_ids": TOKENS.flip(1), "labels": labels}
    model = get_peft_model(kind(BERT), LoraConfig(task_type=task)).train()
    bundle = compiled(tmp_path, model, data | {"idx": torch.arange(16)})
    assert "dropped: idx." in bundle.comparison_note
    assert_trains_as(bundle, model, data, lambda one, batch: one(**batch).loss)


def test_veras_projections_are_kept_and_fields_go_by_name(tmp_path: Path) -> None:
    with noting_origins():
        wanted = VeraConfig(r=64, target_modules=["v_proj", "down_proj"])
        model = get_peft_model(LlamaForCausalLM(LlamaConfig(**SIZES)), wanted)
    data = {"input_ids": TOKENS, "labels": TOKENS}
    bundle = compiled(tmp_path, model, data)
    first = first_tensors(bundle)
    assert any("vera_A" in name for name, _ in model.named_buffers())
    assert all(torch.equal(first[name], buffer) for name, buffer in model.named_buffers())
    assert_trains_as(bundle, model, data, lambda one, batch: one(**batch).loss)


def test_answers_that_were_cut_off_give_pytorchs_result(tmp_path: Path) -> None:
    data = {"input_ids": TOKENS, "labels": TOKENS.index_fill(0, torch.tensor([0, 7]), -100)}
    model = LlamaForCausalLM(LlamaConfig(**SIZES | {"initializer_range": 0.02}))
    bundle = compiled(tmp_path, model, data, batch_size=1, steps=16)
    assert "(rows 0, 7)" in bundle.comparison_note
    assert_trains_as(bundle, model, data, lambda one, batch: one(**batch).loss)
