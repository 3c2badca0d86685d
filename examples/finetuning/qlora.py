"""QLoRA: supervised fine-tuning of a base that bitsandbytes loads in 4 bits. It needs ``pip install bitsandbytes``.

    python qlora.py HuggingFaceTB/SmolLM2-135M-Instruct chats.jsonl

Each line of the file is ``{"messages": [{"role": "user", "content": ...}, {"role": "assistant", "content": ...}]}``.
"""

import sys

import torch
from datasets import load_dataset
from peft import LoraConfig
from transformers import AutoModelForCausalLM, BitsAndBytesConfig, set_seed
from trl import SFTConfig, SFTTrainer

import solvent

set_seed(0)
name, path = sys.argv[1:]
chats = load_dataset("json", data_files=path, split="train").train_test_split(0.2, seed=0)
four_bits = BitsAndBytesConfig(
    load_in_4bit=True,
    bnb_4bit_quant_type="nf4",
    bnb_4bit_use_double_quant=True,
    bnb_4bit_compute_dtype=torch.bfloat16,
)
base = AutoModelForCausalLM.from_pretrained(name, quantization_config=four_bits, dtype=torch.bfloat16, device_map="cpu")
trainer = SFTTrainer(
    base,
    SFTConfig("qlora-adapter", learning_rate=1e-3, per_device_train_batch_size=8, use_cpu=True),
    train_dataset=chats["train"],
    eval_dataset=chats["test"],
    peft_config=LoraConfig(task_type="CAUSAL_LM", r=8, lora_alpha=32, target_modules="all-linear"),
)
solvent.train(trainer, budget=10)  # was: trainer.train()
held_out = trainer.evaluate()["eval_loss"]
print(f"held-out loss: {held_out:.4f}")
trainer.save_model()  # load it onto the same 4-bit base: PeftModel.from_pretrained(base, "qlora-adapter")
