"""Llama-type models with random bfloat16 weights and LoRA, for `large`. It needs ``transformers`` and ``peft``.

As a program, it writes the weights or trains with PyTorch: ``python -m solvent.bench.training.llama JOB ARGUMENTS``.
"""

from __future__ import annotations

import sys
from importlib import import_module
from typing import Any

import torch
from torch.utils.data import DataLoader

CONFIGURATIONS = {
    "tiny": (256, 64, 128, 2, 4, 2, False),
    "135M": (49_152, 576, 1_536, 30, 9, 3, True),  # SmolLM2-135M
    "1.1B": (32_000, 2_048, 5_632, 22, 32, 4, False),  # TinyLlama
}
FIELDS = (
    "vocab_size",
    "hidden_size",
    "intermediate_size",
    "num_hidden_layers",
    "num_attention_heads",
    "num_key_value_heads",
    "tie_word_embeddings",
)
SAMPLES = 8
CHAT_SHARES = (1, 5 / 8, 1 / 8, 3 / 8)
"""The lengths of chats, as shares of the longest."""


def write_weights(name: str, folder: str) -> None:
    """Save a model of this configuration as ``save_pretrained`` does."""
    transformers = import_module("transformers")
    torch.manual_seed(0)
    config = transformers.LlamaConfig(**dict(zip(FIELDS, CONFIGURATIONS[name], strict=True)))
    transformers.AutoModelForCausalLM.from_config(config, dtype=torch.bfloat16).save_pretrained(folder)


def draw_tokens(name: str, length: int) -> dict[str, torch.Tensor]:
    """Return random rows of tokens, as inputs and labels."""
    tokens = torch.randint(CONFIGURATIONS[name][0], (SAMPLES, length), generator=torch.Generator().manual_seed(0))
    return {"input_ids": tokens, "labels": tokens}


def load_chats(name: str, longest: int, steps: int) -> DataLoader[Any]:
    """Return a loader of random chats, one for each step. Their lengths follow `CHAT_SHARES` in turn."""
    rows = draw_tokens(name, longest)["input_ids"]
    lengths = (max(2, int(longest * CHAT_SHARES[step % len(CHAT_SHARES)])) for step in range(steps))
    chats: Any = [row[:length] for row, length in zip(rows, lengths, strict=False)]

    def collate(batch: list[torch.Tensor]) -> dict[str, torch.Tensor]:
        tokens = torch.stack(batch)
        return {"input_ids": tokens, "attention_mask": torch.ones_like(tokens), "labels": tokens}

    return DataLoader(chats, batch_size=1, collate_fn=collate)


def build_lora(
    folder: str, dtype: torch.dtype = torch.bfloat16, stored: str = "bfloat16"
) -> tuple[Any, torch.optim.Optimizer]:
    """Load the model, add adapters of rank 8 to all linear layers, and return it with its optimizer.

    If its weights are ``stored`` in ``nf4``, bitsandbytes quantizes them.
    """
    peft, transformers = import_module("peft"), import_module("transformers")
    torch.manual_seed(0)
    options = {}
    if stored == "nf4":
        four_bits = transformers.BitsAndBytesConfig(
            load_in_4bit=True, bnb_4bit_quant_type="nf4", bnb_4bit_use_double_quant=True, bnb_4bit_compute_dtype=dtype
        )
        options = {"quantization_config": four_bits, "device_map": "cpu"}
    base = transformers.AutoModelForCausalLM.from_pretrained(folder, dtype=dtype, **options)
    model = peft.get_peft_model(base, peft.LoraConfig(task_type="CAUSAL_LM", r=8, target_modules="all-linear"))
    return model, torch.optim.AdamW([parameter for parameter in model.parameters() if parameter.requires_grad], lr=1e-4)


def train_with_pytorch(name: str, folder: str, length: str, steps: str, stored: str = "bfloat16") -> None:
    """Train in float32 with gradient checkpointing, one row per step."""
    model, optimizer = build_lora(folder, torch.float32, stored)
    model.gradient_checkpointing_enable({"use_reentrant": False})
    model.train()
    rows = draw_tokens(name, int(length))["input_ids"]
    for step in range(int(steps)):
        row = rows[step % SAMPLES][None]
        optimizer.zero_grad()
        model(input_ids=row, labels=row).loss.backward()
        optimizer.step()


if __name__ == "__main__":
    (write_weights if sys.argv[1] == "write" else train_with_pytorch)(*sys.argv[2:])
