"""Supervised fine-tuning of SmolVLM on questions about images, with TRL and LoRA.

    python vision_language.py HuggingFaceTB/SmolVLM-256M-Instruct photos

The folder has the images, and a ``metadata.jsonl`` with lines ``{"file_name": ..., "question": ..., "answer": ...}``.
"""

import sys

from datasets import load_dataset
from peft import LoraConfig
from transformers import AutoProcessor, set_seed
from trl import SFTConfig, SFTTrainer

import solvent


def as_chat(row):
    messages = [{"role": "user", "content": row["question"]}, {"role": "assistant", "content": row["answer"]}]
    return {"messages": messages}


set_seed(0)
name, path = sys.argv[1:]
chats = load_dataset("imagefolder", data_dir=path, split="train").map(as_chat).train_test_split(0.2, seed=0)
trainer = SFTTrainer(
    name,
    # Truncation could cut off image tokens.
    SFTConfig(
        "vision-language-model", learning_rate=1e-3, per_device_train_batch_size=4, max_length=None, use_cpu=True
    ),
    train_dataset=chats["train"],
    eval_dataset=chats["test"],
    processing_class=AutoProcessor.from_pretrained(name, do_image_splitting=False),  # each tile costs a whole image
    peft_config=LoraConfig(task_type="CAUSAL_LM", r=8, lora_alpha=32, target_modules="all-linear"),
)
solvent.train(trainer, budget=10)  # was: trainer.train()
held_out = trainer.evaluate()["eval_loss"]
print(f"held-out loss: {held_out:.4f}")
trainer.save_model()
