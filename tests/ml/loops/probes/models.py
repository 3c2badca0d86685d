"""The models and batches of generated loops. They use PyTorch alone."""

from __future__ import annotations

from collections.abc import Iterator

import torch
from torch import Tensor, nn
from torch.nn import functional

CLASSES = 5
WIDTH = 8
ROWS = 8
TOKENS = 6


class Masks:
    """The dropout masks of a loop's forward passes, which run within ``with masks:``. Mutable.

    Solvent draws other masks than PyTorch. So one run keeps those that it sees, and a plain run is given them.
    """

    def __init__(self, given: list[Tensor] | None = None) -> None:
        self.given = iter(given or ())
        self.outputs: list[Tensor] = []

    def __enter__(self) -> None:
        Dropout.masks = self

    def __exit__(self, *_: object) -> None:
        Dropout.masks = None


class Dropout(nn.Dropout):
    """PyTorch's dropout, unless `Masks` has an output to take the mask from. No input may be 0."""

    masks: Masks | None = None

    def forward(self, x: Tensor) -> Tensor:
        if Dropout.masks is None or not (self.training and self.p):
            return super().forward(x)
        given = next(Dropout.masks.given, None)
        output = super().forward(x) if given is None else x * ((given != 0) / (1 - self.p))
        Dropout.masks.outputs.append(output)
        return output


class Block(nn.Module):
    """Embeddings, causal attention and a two-layer network."""

    def __init__(self, dropout: float) -> None:
        super().__init__()
        self.token = nn.Embedding(CLASSES, WIDTH)
        self.position = nn.Embedding(TOKENS, WIDTH)
        self.norm = nn.LayerNorm(WIDTH)
        self.projections = nn.Linear(WIDTH, 3 * WIDTH)
        self.network = nn.Sequential(nn.Linear(WIDTH, 2 * WIDTH), nn.GELU(), nn.Linear(2 * WIDTH, WIDTH))
        self.dropout = Dropout(dropout)

    def forward(self, tokens: Tensor) -> Tensor:
        x = self.dropout(self.token(tokens) + self.position(torch.arange(tokens.shape[1])))
        heads = (one.unflatten(2, (2, -1)).transpose(1, 2) for one in self.projections(self.norm(x)).chunk(3, 2))
        x = x + functional.scaled_dot_product_attention(*heads, is_causal=True).transpose(1, 2).flatten(2)
        return (x + self.network(x)).flatten(0, 1)


def _build_body(kind: str, dropout: float) -> nn.Module:
    if kind == "gpt":
        return Block(dropout)
    if kind == "mlp":
        return nn.Sequential(nn.Linear(6, 24), nn.Tanh(), Dropout(dropout), nn.Linear(24, WIDTH))
    # Batch norm cancels the convolution's bias, whose gradient is therefore only rounding.
    return nn.Sequential(nn.Conv2d(1, 2, 3), nn.BatchNorm2d(2), nn.ReLU(), nn.MaxPool2d(2), nn.Flatten())


class Net(nn.Module):
    """A body of some ``kind``, and parts for idioms to edit: a head, a scalar weight, a buffer and a Python number."""

    def __init__(self, kind: str, dropout: float) -> None:
        super().__init__()
        self.body = _build_body(kind, dropout)
        self.dropout = Dropout(dropout)
        self.head = nn.Linear(WIDTH, CLASSES)
        self.scale = nn.Parameter(torch.ones(()))
        self.register_buffer("offset", torch.full((WIDTH,), 0.25))
        self.gain = 1.0

    def forward(self, x: Tensor) -> Tensor:
        features = self.dropout(torch.tanh(self.body(x) + self.offset))
        return self.head(features) * self.scale * self.gain


def draw_batches(kind: str, shapes: str, seed: int) -> Iterator[tuple[Tensor, Tensor]]:
    """Yield inputs and labels for ever. The same rows return in each epoch, in another order."""
    generator = torch.Generator().manual_seed(seed)
    count = 3 * ROWS + (5 if shapes == "short" else 0)
    if kind == "gpt":
        x = torch.randint(CLASSES, (count, TOKENS), generator=generator)
        y = (x + x.roll(1, 1)) % CLASSES
    else:
        x = torch.randn((count, 6) if kind == "mlp" else (count, 1, 6, 6), generator=generator)
        y = x.flatten(1)[:, :CLASSES].argmax(1)
    while True:
        for number, rows in enumerate(torch.randperm(count, generator=generator).split(ROWS)):
            if kind == "gpt" and shapes == "lengths":
                yield x[rows, : TOKENS - number], y[rows, : TOKENS - number].flatten()
            else:
                yield x[rows], y[rows].flatten()


class Reversal(torch.autograd.Function):
    """The identity, with the gradient's sign reversed."""

    @staticmethod
    def forward(_: object, x: Tensor) -> Tensor:
        return x.view_as(x)

    @staticmethod
    def backward(_: object, gradient: Tensor) -> Tensor:
        return -gradient
