"""Text embeddings with Sentence Transformers. The other answers in a batch are the negatives.

    python embeddings.py sentence-transformers/all-MiniLM-L6-v2 pairs.jsonl

Each line of the file is ``{"anchor": ..., "positive": ...}``.
"""

import sys

from datasets import load_dataset
from sentence_transformers import SentenceTransformer, SentenceTransformerTrainer, SentenceTransformerTrainingArguments
from sentence_transformers.sentence_transformer.losses import MultipleNegativesRankingLoss
from transformers import set_seed

import solvent

set_seed(0)
name, path = sys.argv[1:]
model = SentenceTransformer(name)
pairs = load_dataset("json", data_files=path, split="train").train_test_split(0.2, seed=0)
arguments = SentenceTransformerTrainingArguments(
    "embedder", learning_rate=2e-4, batch_sampler="no_duplicates", dataloader_drop_last=True
)
trainer = SentenceTransformerTrainer(
    model,
    arguments,
    train_dataset=pairs["train"],
    eval_dataset=pairs["test"],
    loss=MultipleNegativesRankingLoss(model),
)
solvent.train(trainer, budget=10)  # was: trainer.train()
held_out = trainer.evaluate()["eval_loss"]
print(f"held-out loss: {held_out:.4f}")
trainer.save_model()
