"""A BERT-type text classifier (Devlin et al. 2019), in plain PyTorch."""

from __future__ import annotations

import torch
from torch import Tensor, nn
from torch.nn import functional

TOKENS, PLACES, CLASSES = 30522, 512, 10
DROPOUT = 0.1


class BertLayer(nn.Module):
    """Attention, then a two-layer network. Each adds to its input, and the sum is normalized."""

    def __init__(self, width: int, heads: int) -> None:
        super().__init__()
        self.heads = heads
        self.query, self.key, self.value, self.merge = (nn.Linear(width, width) for _ in range(4))
        self.network = nn.Sequential(nn.Linear(width, 4 * width), nn.GELU(), nn.Linear(4 * width, width))
        self.norm, self.norm_again = nn.LayerNorm(width), nn.LayerNorm(width)
        self.dropout = nn.Dropout(DROPOUT)

    def forward(self, x: Tensor) -> Tensor:
        layers = (self.query, self.key, self.value)
        q, k, v = (layer(x).unflatten(2, (self.heads, -1)).transpose(1, 2) for layer in layers)
        mixed = functional.scaled_dot_product_attention(q, k, v, dropout_p=DROPOUT if self.training else 0.0)
        x = self.norm(x + self.dropout(self.merge(mixed.transpose(1, 2).flatten(2))))
        y: Tensor = self.norm_again(x + self.dropout(self.network(x)))
        return y


class BertClassifier(nn.Module):
    """Tokens to the scores of classes, which are read from the first token."""

    def __init__(self, width: int, heads: int, layers: int) -> None:
        super().__init__()
        self.token, self.place = nn.Embedding(TOKENS, width), nn.Embedding(PLACES, width)
        self.layers = nn.Sequential(
            nn.LayerNorm(width), nn.Dropout(DROPOUT), *(BertLayer(width, heads) for _ in range(layers))
        )
        self.head = nn.Sequential(nn.Linear(width, width), nn.Tanh(), nn.Dropout(DROPOUT), nn.Linear(width, CLASSES))

    def forward(self, tokens: Tensor) -> Tensor:
        x = self.token(tokens) + self.place(torch.arange(tokens.shape[1]))
        scores: Tensor = self.head(self.layers(x)[:, 0])
        return scores
