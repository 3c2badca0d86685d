"""A task file: LoRA on a bfloat16 Llama with grouped heads and masked prompts, large enough to follow a schedule."""

import torch
from peft import LoraConfig, get_peft_model
from transformers import LlamaConfig, LlamaForCausalLM, Trainer, TrainingArguments

TOKENS = 1024
WORDS = 24_000


def draw_row(prompt_length):
    tokens = torch.randint(WORDS, (TOKENS,)).tolist()
    return {"input_ids": tokens, "labels": [-100] * prompt_length + tokens[prompt_length:]}


def build():
    torch.manual_seed(0)
    config = LlamaConfig(
        vocab_size=WORDS,
        hidden_size=32,
        intermediate_size=64,
        num_hidden_layers=2,
        num_attention_heads=4,
        num_key_value_heads=2,
        initializer_range=0.1,
    )
    base = LlamaForCausalLM(config)
    for weight in base.parameters():  # values that bfloat16 holds exactly, as in a checkpoint of that dtype
        weight.data = (weight.data * 256).round() / 256
    model = get_peft_model(base.bfloat16(), LoraConfig(task_type="CAUSAL_LM", r=4, target_modules="all-linear"))
    arguments = TrainingArguments(
        "output",
        max_steps=4,
        per_device_train_batch_size=4,
        learning_rate=0.01,
        save_strategy="no",
        use_cpu=True,
        report_to=[],
    )
    return Trainer(model, arguments, train_dataset=[draw_row(100 + 53 * row) for row in range(16)])
