"""Direct preference optimization, with TRL and LoRA. The reference model is the same model without its adapter.

    python dpo.py HuggingFaceTB/SmolLM2-135M-Instruct preferences.jsonl

Each line of the file is ``{"prompt": ..., "chosen": ..., "rejected": ...}``.
"""

import sys

from datasets import load_dataset
from peft import LoraConfig
from transformers import set_seed
from trl import DPOConfig, DPOTrainer

import solvent

set_seed(0)
name, path = sys.argv[1:]
pairs = load_dataset("json", data_files=path, split="train").train_test_split(0.2, seed=0)
trainer = DPOTrainer(
    name,
    args=DPOConfig("dpo-model", learning_rate=5e-4, use_cpu=True),
    train_dataset=pairs["train"],
    eval_dataset=pairs["test"],
    peft_config=LoraConfig(task_type="CAUSAL_LM", r=8, lora_alpha=32),
)
solvent.train(trainer, budget=10)  # was: trainer.train()
held_out = trainer.evaluate()["eval_loss"]
print(f"held-out loss: {held_out:.4f}")
trainer.save_model()
