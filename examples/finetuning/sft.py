"""Supervised fine-tuning on chats, with TRL and LoRA.

    python sft.py HuggingFaceTB/SmolLM2-135M-Instruct chats.jsonl

Each line of the file is ``{"messages": [{"role": "user", "content": ...}, {"role": "assistant", "content": ...}]}``.
"""

import sys

from datasets import load_dataset
from peft import LoraConfig
from transformers import set_seed
from trl import SFTConfig, SFTTrainer

import solvent

set_seed(0)
name, path = sys.argv[1:]
chats = load_dataset("json", data_files=path, split="train").train_test_split(0.2, seed=0)
trainer = SFTTrainer(
    name,
    SFTConfig(
        "sft-model", learning_rate=1e-3, per_device_train_batch_size=4, gradient_accumulation_steps=2, use_cpu=True
    ),
    train_dataset=chats["train"],
    eval_dataset=chats["test"],
    peft_config=LoraConfig(task_type="CAUSAL_LM", r=8, lora_alpha=32, target_modules="all-linear"),
)
solvent.train(trainer, budget=10)  # was: trainer.train()
held_out = trainer.evaluate()["eval_loss"]
print(f"held-out loss: {held_out:.4f}")
trainer.save_model()
