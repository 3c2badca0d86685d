"""Masked language modelling with the ``Trainer`` of Transformers. The collator masks other tokens in every epoch.

    python masked_lm.py distilbert/distilbert-base-uncased texts.jsonl

Each line of the file is ``{"text": ...}``.
"""

import sys

from datasets import load_dataset
from transformers import (
    AutoModelForMaskedLM,
    AutoTokenizer,
    DataCollatorForLanguageModeling,
    Trainer,
    TrainingArguments,
    set_seed,
)

import solvent

set_seed(0)
name, path = sys.argv[1:]
tokenizer = AutoTokenizer.from_pretrained(name)
texts = load_dataset("json", data_files=path, split="train").select_columns("text")
texts = texts.map(lambda rows: tokenizer(rows["text"], truncation=True), batched=True).train_test_split(0.2, seed=0)
trainer = Trainer(
    AutoModelForMaskedLM.from_pretrained(name),
    TrainingArguments("masked-lm", learning_rate=2e-4, lr_scheduler_type="cosine"),
    data_collator=DataCollatorForLanguageModeling(tokenizer, mlm_probability=0.15),
    train_dataset=texts["train"],
    eval_dataset=texts["test"],
)
solvent.train(trainer, budget=30)  # was: trainer.train()
set_seed(0)  # the held-out texts are masked at random too
held_out = trainer.evaluate()["eval_loss"]
print(f"held-out loss: {held_out:.4f}")
trainer.save_model()
