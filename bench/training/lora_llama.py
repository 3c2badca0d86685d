"""A Llama-type model with frozen weights and LoRA on every linear layer of its blocks, in plain PyTorch."""

from __future__ import annotations

from typing import NamedTuple

import torch
from torch import Tensor, nn
from torch.nn import functional

HEAD, RANK = 64, 8


class Heads(NamedTuple):
    """The heads of queries. Qwen3 normalizes each head of queries and keys."""

    number: int
    size: int = HEAD
    are_normalized: bool = False


class Lora(nn.Module):
    """A frozen linear layer plus a trained one of low rank (Hu et al. 2021)."""

    def __init__(self, inner: int, outer: int) -> None:
        super().__init__()
        self.base = nn.Linear(inner, outer, bias=False).requires_grad_(False)
        self.down, self.up = nn.Linear(inner, RANK, bias=False), nn.Linear(RANK, outer, bias=False)
        nn.init.zeros_(self.up.weight)

    def forward(self, x: Tensor) -> Tensor:
        y: Tensor = self.base(x) + self.up(self.down(x)) * 2.0
        return y


def _norm(width: int) -> nn.Module:
    return nn.RMSNorm(width, 1e-5).requires_grad_(False)


def _rotate(x: Tensor, cos: Tensor, sin: Tensor) -> Tensor:
    """Apply rotary position embeddings (Su et al. 2021)."""
    half = x.shape[-1] // 2
    return x * cos + torch.cat((-x[..., half:], x[..., :half]), dim=-1) * sin


class LlamaBlock(nn.Module):
    """Causal attention with ``shared`` heads of keys and values, then a gated network; each adds to its input."""

    def __init__(self, width: int, hidden: int, shared: int, heads: Heads) -> None:
        super().__init__()
        self.head = heads.size
        self.norm, self.norm_again = _norm(width), _norm(width)
        self.query, self.merge = Lora(width, heads.number * self.head), Lora(heads.number * self.head, width)
        self.key, self.value = Lora(width, shared * self.head), Lora(width, shared * self.head)
        self.query_norm, self.key_norm = (_norm(self.head) if heads.are_normalized else nn.Identity() for _ in range(2))
        self.gate, self.up, self.down = Lora(width, hidden), Lora(width, hidden), Lora(hidden, width)

    def forward(self, x: Tensor, cos: Tensor, sin: Tensor, mask: Tensor | None) -> Tensor:
        y = self.norm(x)
        q, k, v = (layer(y).unflatten(2, (-1, self.head)) for layer in (self.query, self.key, self.value))
        q, k, v = (heads.transpose(1, 2) for heads in (self.query_norm(q), self.key_norm(k), v))
        q, k = _rotate(q, cos, sin), _rotate(k, cos, sin)
        mixed = functional.scaled_dot_product_attention(q, k, v, mask, is_causal=mask is None, enable_gqa=True)
        x = x + self.merge(mixed.transpose(1, 2).flatten(2))
        y = self.norm_again(x)
        change: Tensor = self.down(functional.silu(self.gate(y)) * self.up(y))
        return x + change


class LoraLlama(nn.Module):
    """Tokens to logits of the next one. The output layer is the token embedding. No token attends to ``padding``."""

    def __init__(
        self,
        tokens: int,
        width: int,
        hidden: int,
        layers: int,
        shared: int,
        padding: int | None = None,
        heads: Heads | None = None,
    ) -> None:
        super().__init__()
        heads = heads or Heads(width // HEAD)
        self.padding, self.head = padding, heads.size
        self.token = nn.Embedding(tokens, width).requires_grad_(False)
        nn.init.normal_(self.token.weight, std=0.02)
        self.blocks = nn.ModuleList(LlamaBlock(width, hidden, shared, heads) for _ in range(layers))
        self.norm = _norm(width)

    def forward(self, tokens: Tensor) -> Tensor:
        rates = torch.exp(torch.arange(self.head // 2).repeat(2) * (-9.2 / (self.head // 2)))
        places = torch.arange(tokens.shape[1])
        angles = places[:, None] * rates
        mask = None if self.padding is None else (places[:, None] >= places) & (tokens != self.padding)[:, None, None]
        x, cos, sin = self.token(tokens), angles.cos(), angles.sin()
        for block in self.blocks:
            x = block(x, cos, sin, mask)
        return functional.linear(self.norm(x), self.token.weight)
