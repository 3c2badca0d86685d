"""The samples and batches of a recipe. Labels follow from the inputs, so that logits grow during training."""

from __future__ import annotations

import random
from typing import Any

import torch
from torch import Tensor
from torch.nn.utils.rnn import pad_sequence
from torch.utils.data import DataLoader, WeightedRandomSampler

from tests.finetuning.trainings.models import CLASSES, IGNORED, MARKER, PADDING, WIDTH
from tests.finetuning.trainings.recipes import Recipe

BATCH_SIZE = 4
BATCHES = 7
"""Per epoch; more than the first updates that a comparison runs."""

Sample = dict[str, Tensor]


def list_batch_sizes(recipe: Recipe) -> list[int]:
    """Return the rows of each batch of an epoch."""
    source = random.Random(f"rows {recipe.seed}")
    sizes = [BATCH_SIZE] * BATCHES
    if recipe.rows == "short_last":
        sizes[-1] = source.randint(1, BATCH_SIZE - 1)
    elif recipe.rows == "uneven":
        sizes = [source.randint(2, BATCH_SIZE) for _ in sizes]
    return sizes


def build_samples(recipe: Recipe) -> list[Sample]:
    """Return the samples of an epoch. A batch with fewer rows only leaves some out, and the others stay the same."""
    samples = []
    for batch, size in enumerate(list_batch_sizes(recipe)):
        samples += [_build_sample(recipe, batch, row) for row in range(size)]
    return samples


def _build_sample(recipe: Recipe, batch: int, row: int) -> Sample:
    source = random.Random(f"sample {recipe.seed} {batch} {row}")
    lengths = {
        "equal": 4,
        "ragged": source.randint(2, 7),
        "one_long": 11 if (batch, row) == (5, 0) else 4,
        "growing": 3 + batch // 3,
    }
    topic = source.randrange(CLASSES)
    candidates = [token for token in range(1, MARKER) if token % CLASSES == topic]
    tokens = torch.tensor(source.choices(candidates, k=lengths[recipe.lengths]))
    if _is_marked(recipe, batch, row):
        tokens[0] = MARKER

    if recipe.task == "features":
        x = torch.cos(tokens[:, None] * torch.arange(1, WIDTH + 1) * 2.0)
        x[:, -1] = tokens == MARKER
        return {"x": x, "labels": torch.tensor(topic)}
    labels = tokens % CLASSES if recipe.task == "next_token" else torch.tensor(topic)
    return {"input_ids": tokens, "attention_mask": torch.ones_like(tokens), "labels": labels}


def _is_marked(recipe: Recipe, batch: int, row: int) -> bool:
    if recipe.head == "routed":
        return row % 2 == 1
    if recipe.head == "late":
        return batch == BATCHES - 1 and row == 0
    return batch % 4 == recipe.seed % 4 and row == 1


def collate(samples: list[Sample]) -> Any:
    """Pad a batch to its longest sample. Features give a pair of inputs and labels, and tokens a dictionary."""
    batch = {}
    for name, first in samples[0].items():
        values = [sample[name] for sample in samples]
        padding = IGNORED if name == "labels" else PADDING
        batch[name] = pad_sequence(values, True, padding) if first.ndim else torch.stack(values)
    return (batch["x"], batch["labels"]) if "x" in batch else batch


def build_loader(recipe: Recipe) -> DataLoader[Any]:
    """Return the loader of a plain loop or of Lightning."""
    samples = build_samples(recipe)
    if recipe.rows == "whole":
        return DataLoader(samples, len(samples), shuffle=True, collate_fn=collate)
    if recipe.rows == "uneven":
        indices = torch.arange(len(samples)).split(list_batch_sizes(recipe))
        return DataLoader(samples, batch_sampler=[part.tolist() for part in indices], collate_fn=collate)
    sampler = None
    if recipe.shuffles:  # with `shuffle=True`, a task may draw an order of its own
        generator = torch.Generator().manual_seed(recipe.seed)
        sampler = WeightedRandomSampler([1.0] * len(samples), len(samples), replacement=False, generator=generator)
    return DataLoader(samples, BATCH_SIZE, sampler=sampler, collate_fn=collate)
