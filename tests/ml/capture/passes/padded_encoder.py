"""A small encoder, and padded batches for it."""

from __future__ import annotations

import math

import torch
from torch import nn
from torch.nn import functional

WIDTH = 24
LENGTH = 12
LENGTHS = [[3, 12, 2, 4], [5, 1, 6, 2], [2, 2, 9, 7]]


class Encoder(nn.Module):
    """One layer. ``mixing`` is what else it does across positions, behind a gate that starts closed."""

    def __init__(self, head="first", mixing=None, dropout=0.0, masked=-math.inf, heads=2, window=None):
        super().__init__()
        self.head, self.mixing, self.dropout, self.masked, self.heads = head, mixing, dropout, masked, heads
        self.window = window
        self.embedding = nn.Embedding(20, WIDTH)
        self.projections = nn.ModuleList(nn.Linear(WIDTH, WIDTH) for _ in range(3))
        self.norm = nn.LayerNorm(WIDTH)
        self.layers = nn.Sequential(nn.Linear(WIDTH, 96), nn.GELU(), nn.Dropout(dropout), nn.Linear(96, WIDTH))
        self.gate = nn.Parameter(torch.zeros(()))
        self.classifier = nn.Linear(WIDTH, 3)

    def forward(self, input_ids, attention_mask, labels):
        x = self.embedding(input_ids)
        query, key, value = (layer(x).unflatten(2, (self.heads, -1)).transpose(1, 2) for layer in self.projections)
        bias = torch.where(attention_mask[:, None, None] == 0, self.masked, 0.0)
        if self.window:
            distances = (torch.arange(LENGTH) - torch.arange(LENGTH)[:, None]).abs()
            bias = torch.where(distances > self.window, self.masked, bias)
        weights = functional.dropout((query @ key.mT / 4 + bias).softmax(-1), self.dropout, self.training)
        x = self.norm(x + (weights @ value).transpose(1, 2).flatten(2))
        if self.mixing:
            x = x + self.gate * self.mixing(x)
        x = x + self.layers(x)
        if self.head == "tokens":
            return functional.cross_entropy(self.classifier(x).flatten(0, 1), labels.flatten())
        mask = attention_mask[..., None].float()
        last = attention_mask.sum(1) - 1
        pooled = {
            "first": x[:, 0],
            "last": x.gather(1, last[:, None, None].expand(-1, 1, WIDTH))[:, 0],
            "mean": (x * mask).sum(1) / mask.sum(1),
            "unmasked": x.mean(1),
        }[self.head]
        return functional.cross_entropy(self.classifier(pooled), labels[:, 0].clamp(min=0))


def build_batch(lengths, is_left=False):
    mask = (torch.arange(LENGTH) < torch.tensor(lengths)[:, None]).long()
    mask = mask.flip(1) if is_left else mask
    tokens = torch.randint(1, 20, mask.shape, generator=torch.Generator().manual_seed(sum(lengths))) * mask
    return {"input_ids": tokens, "attention_mask": mask, "labels": (tokens % 3).where(mask == 1, -100)}


def compute_loss(model, batch):
    return model(**batch)
