"""Stock recipes and recent architectures end in the library's own weights, and their folders verify."""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
import torch
import transformers

from solvent.ml.capture.frontends.trainers import find_loop
from tests.finetuning import tiny
from tests.finetuning.comparisons import assert_certified_as_trained
from tests.finetuning.trl_trainers import NO_DROPOUT, SETTINGS, build_trl
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
TOKENS = {"vocab_size": len(tiny.WORDS), "pad_token_id": 0, "eos_token_id": 2, "bos_token_id": 2}
LAYERS = {"hidden_size": 32, "intermediate_size": 32, "num_hidden_layers": 2, "num_attention_heads": 2}
DECODER = TOKENS | LAYERS | {"num_key_value_heads": 1, "head_dim": 16, "initializer_range": 0.1}
EXPERTS = {"num_experts": 4, "num_experts_per_tok": 2, "moe_intermediate_size": 8}
LINEAR = {
    "layer_types": ["linear_attention", "full_attention"],
    **dict.fromkeys(("linear_key_head_dim", "linear_value_head_dim"), 8),
    **dict.fromkeys(("linear_num_key_heads", "linear_num_value_heads"), 2),
}
SLIDING = {"layer_types": ["sliding_attention", "full_attention"], "sliding_window": 4}
ARCHITECTURES: dict[str, dict[str, Any]] = {
    "qwen3": {},
    "qwen3_5_text": LINEAR,
    "qwen3_next": LINEAR | EXPERTS | {"shared_expert_intermediate_size": 8},
    "gemma3_text": SLIDING,
    "gpt_oss": SLIDING | {"num_local_experts": 4, "num_experts_per_tok": 2},
    "phi3": {},
    "lfm2": {"layer_types": ["conv", "full_attention"], "block_auto_adjust_ff_dim": False},
}
"""By ``model_type``, what a causal language model needs besides `DECODER`."""


def build_model(head: str, model_type: str, **settings: Any) -> Any:
    torch.manual_seed(0)
    config = transformers.AutoConfig.for_model(model_type, **settings)
    return tiny.as_pretrained(getattr(transformers, f"AutoModelFor{head}").from_config(config))


def list_texts(count: int = 8) -> list[list[int]]:
    chance = random.Random(0)
    return [chance.choices(range(6, 60), k=chance.randint(4, 9)) for _ in range(count)]


def build_trainer(model: Any, make_row: Callable[[list[int]], Any], collator: Any = None, kind: str = "") -> Any:
    arguments = getattr(transformers, f"{kind}TrainingArguments")(**SETTINGS)
    rows = [make_row(text) for text in list_texts()]
    return getattr(transformers, f"{kind}Trainer")(model, arguments, collator, rows)


def build_sft(model_type: str, settings: dict[str, Any], rows: int = 8, **options: Any) -> Any:
    model = build_model("CausalLM", model_type, **DECODER | settings)
    return build_trl("SFT", model, [{"input_ids": text} for text in list_texts(rows)], options)


def build_llama4() -> Any:
    """``SFTTrainer`` itself fails on this model."""
    model = build_model("CausalLM", "llama4_text", **DECODER, num_local_experts=2, intermediate_size_mlp=32)
    collator = transformers.DataCollatorForLanguageModeling(tiny.build_tokenizer(), mlm=False)
    return build_trainer(model, lambda text: {"input_ids": text}, collator)


def build_tagger() -> Any:
    return build_trainer(
        tiny.build_bert("BertForTokenClassification", num_labels=3, **NO_DROPOUT),
        lambda text: {"input_ids": text, "labels": [-100, *(token % 3 for token in text[1:])]},
        transformers.DataCollatorForTokenClassification(tiny.build_tokenizer()),
    )


def build_answerer() -> Any:
    return build_trainer(
        tiny.build_bert("BertForQuestionAnswering", **NO_DROPOUT),
        lambda text: {"input_ids": (text * 2)[:8], "start_positions": text[0] % 4, "end_positions": 4 + text[1] % 4},
    )


def build_summariser() -> Any:
    sizes = {"d_model": 32, "d_kv": 16, "d_ff": 32, "num_layers": 1, "num_heads": 2}
    model = build_model("Seq2SeqLM", "t5", **TOKENS | sizes, decoder_start_token_id=0, dropout_rate=0.0)
    collator = transformers.DataCollatorForSeq2Seq(tiny.build_tokenizer(), model)
    return build_trainer(model, lambda text: {"input_ids": text, "labels": text[::2]}, collator, "Seq2Seq")


def build_transcriber() -> Any:
    sizes = {"d_model": 32, "num_mel_bins": 8, "max_source_positions": 10, "max_target_positions": 16}
    for side in ("encoder", "decoder"):
        sizes |= {f"{side}_layers": 1, f"{side}_attention_heads": 2, f"{side}_ffn_dim": 32}
    model = build_model("SpeechSeq2Seq", "whisper", **TOKENS | sizes, decoder_start_token_id=1)
    return build_trainer(model, lambda text: {"input_features": torch.randn(8, 20), "labels": text[:4]}, kind="Seq2Seq")


def build_masked(model_type: str, **settings: Any) -> Any:
    model = build_model("MaskedLM", model_type, **TOKENS | LAYERS | settings)
    collator = transformers.DataCollatorForLanguageModeling(tiny.build_tokenizer(), mlm_probability=0.4)
    return build_trainer(model, lambda text: {"input_ids": text}, collator)


def build_image_classifier() -> Any:
    model = tiny.as_pretrained(tiny.build_vit())
    return build_trainer(model, lambda text: {"pixel_values": torch.randn(3, 16, 16), "labels": text[0] % 2})


RECIPES: dict[str, Callable[[], Any]] = {
    "token classification": build_tagger,
    "question answering": build_answerer,
    "summarisation": build_summariser,
    "whisper": build_transcriber,
    "masked lm": partial(build_masked, "bert", **NO_DROPOUT),
    "modernbert": partial(build_masked, "modernbert", local_attention=4, cls_token_id=1, sep_token_id=2),
    "vit": build_image_classifier,
    "llama4": build_llama4,
    **{name: partial(build_sft, name, settings) for name, settings in ARCHITECTURES.items()},
}


@pytest.mark.slow
@pytest.mark.parametrize("name", RECIPES)
def test_a_recipe_ends_in_the_librarys_weights_and_verifies(name: str, notebook: Notebook) -> None:
    assert_certified_as_trained(RECIPES[name], notebook)


def build_experts(rows: int, **options: Any) -> Any:
    settings = EXPERTS | {"num_hidden_layers": 1, "router_aux_loss_coef": 0.5}
    return build_sft("qwen3_moe", settings, rows, gradient_accumulation_steps=2, **options)


@pytest.mark.thorough
def test_experts_train_although_an_epochs_last_update_has_one_short_batch(notebook: Notebook) -> None:
    assert_certified_as_trained(partial(build_experts, rows=11), notebook)


@pytest.mark.thorough
def test_experts_get_no_further_field_if_training_ends_before_such_an_update() -> None:
    config = find_loop(build_experts(rows=12, max_steps=1)).record()
    assert config.train.fields.keys() == {"input_ids", "attention_mask", "labels", "num_items_in_batch"}
