"""Trainers of models that have their real depth and a tiny width, which hardly changes the number of nodes."""

from __future__ import annotations

import torch
from peft import LoraConfig, get_peft_model
from transformers import LlamaConfig, LlamaForCausalLM, Trainer, TrainingArguments, set_seed

WORDS = 64


def draw_rows(count: int, tokens: int) -> list[dict[str, torch.Tensor]]:
    return [{"input_ids": row, "labels": row} for row in torch.randint(WORDS, (count, tokens))]


def build_llama(layers: int, tokens: int) -> Trainer:
    """Return a trainer of LoRA with dropout on all linear layers, for two updates of two batches each."""
    set_seed(0)
    config = LlamaConfig(
        vocab_size=WORDS,
        hidden_size=24,
        intermediate_size=32,
        num_hidden_layers=layers,
        num_attention_heads=6,
        num_key_value_heads=2,
        use_cache=False,
    )
    lora = LoraConfig(task_type="CAUSAL_LM", r=2, lora_dropout=0.05, target_modules="all-linear")
    arguments = TrainingArguments(
        "output", max_steps=2, per_device_train_batch_size=1, gradient_accumulation_steps=2, use_cpu=True, report_to=[]
    )
    return Trainer(get_peft_model(LlamaForCausalLM(config), lora), arguments, train_dataset=draw_rows(4, tokens))


def build_qwen35(layers: int, tokens: int) -> Trainer:
    """Return a trainer of LoRA on Qwen3.5, whose linear attention loops over chunks of 64 tokens."""
    from transformers import Qwen3_5ForCausalLM, Qwen3_5TextConfig  # the oldest supported releases lack them

    set_seed(0)
    config = Qwen3_5TextConfig(
        vocab_size=WORDS,
        hidden_size=16,
        intermediate_size=16,
        num_hidden_layers=layers,
        num_attention_heads=2,
        num_key_value_heads=1,
        head_dim=32,
        linear_key_head_dim=8,
        linear_value_head_dim=8,
        linear_num_key_heads=1,
        linear_num_value_heads=1,
    )
    lora = LoraConfig(task_type="CAUSAL_LM", r=2, target_modules="all-linear")
    arguments = TrainingArguments("output", max_steps=2, per_device_train_batch_size=1, use_cpu=True, report_to=[])
    return Trainer(get_peft_model(Qwen3_5ForCausalLM(config), lora), arguments, train_dataset=draw_rows(2, tokens))
