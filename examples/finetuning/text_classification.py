"""Sequence classification with the ``Trainer`` of Transformers. Each batch is padded to its longest text.

    python text_classification.py distilbert/distilbert-base-uncased reviews.jsonl

Each line of the file is ``{"text": ..., "label": 0}``.
"""

import sys

from datasets import load_dataset
from transformers import AutoModelForSequenceClassification, AutoTokenizer, Trainer, TrainingArguments, set_seed

import solvent

set_seed(0)
name, path = sys.argv[1:]
tokenizer = AutoTokenizer.from_pretrained(name)
texts = load_dataset("json", data_files=path, split="train")
texts = texts.map(lambda rows: tokenizer(rows["text"], truncation=True), batched=True).train_test_split(0.2, seed=0)
trainer = Trainer(
    AutoModelForSequenceClassification.from_pretrained(name, num_labels=len(texts["train"].unique("label"))),
    TrainingArguments("classifier", learning_rate=2e-4, weight_decay=0.01, warmup_steps=2, eval_strategy="epoch"),
    train_dataset=texts["train"],
    eval_dataset=texts["test"],
    processing_class=tokenizer,
)
solvent.train(trainer, budget=30)  # was: trainer.train()
held_out = trainer.evaluate()["eval_loss"]
print(f"held-out loss: {held_out:.4f}")
trainer.save_model()
