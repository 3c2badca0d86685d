"""Elements gathered by index, by mask and in bags, compared with PyTorch in float64 as in `test_coverage`."""

from __future__ import annotations

from collections.abc import Callable

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional

from tests.ml.capture.double import Double
from tests.ml.capture.lowering.layer_cases import (
    BOUND,
    CLASSES,
    LENGTH,
    LETTERS,
    STEPS,
    WIDTH,
    Apply,
    Build,
    between,
    labelled_sentences,
    vectors,
)


class Bags(nn.Module):
    """Bags of words, whose weights may depend on them, and another one of words one after another."""

    def __init__(self, weighted: bool = False, **options: object) -> None:
        super().__init__()
        self.bag, self.output = nn.EmbeddingBag(LETTERS, WIDTH, **options), nn.Linear(WIDTH, CLASSES)  # type: ignore[arg-type]
        self.weights = nn.Embedding(LETTERS, 1) if weighted else None

    def forward(self, tokens: Tensor) -> Tensor:
        weights = None if self.weights is None else self.weights(tokens).squeeze(2)
        starts = torch.arange(len(tokens)) * LENGTH // 2
        others = None if weights is None else weights.flatten()
        return self.output(self.bag(tokens, None, weights) + self.bag(tokens.flatten(), starts, others).tanh())


def reduced(how: str, with_own: bool = True) -> Callable[[Tensor], Tensor]:
    """Some places get several elements, and some none."""
    places = torch.arange(WIDTH) * 5 % 7

    def reduce(x: Tensor) -> Tensor:
        wide = places.expand(x.shape)
        found = x.scatter_reduce(1, wide, x.flip(1) * 1.1, how, include_self=with_own)
        name = "mean" if how == "sum" else how
        return found + x.index_reduce(1, places, x.sin() + 2, name, include_self=with_own) * 0.5

    return reduce


def filled(x: Tensor) -> Tensor:
    """Pictures among words."""
    return x.masked_scatter(x > 0.3, x.flip(0) * 0.5) + x.masked_scatter(x[:, :1] > 0, x.sin())


def long_run(x: Tensor) -> Tensor:
    """A sum of more than a thousand elements."""
    return x + (x.repeat(1, 100).cumsum(1) / 100)[:, -WIDTH:]


def remainders(x: Tensor) -> Tensor:
    """Of numbers of either sign, also by divisors of either."""
    other = x.flip(1).detach().abs() + 0.3
    parts = [x % 0.7, x % -0.45, torch.fmod(x, 0.3), x % other, torch.fmod(x, -other)]
    parts.append((torch.arange(WIDTH).to(x.dtype) * -100_003.5 % 0.75).expand_as(x))
    whole = torch.fmod(torch.arange(WIDTH) - 6, 4) + torch.arange(WIDTH) % -5
    return torch.stack(parts).sum(0) + whole.to(x.dtype) * 0.1 + x.detach() // 0.6


LAYERS: dict[str, Build] = {
    **{
        f"{how} by index{of}": lambda how=how, own=own: between(Apply(reduced(how, own)))
        for how in ("sum", "mean", "amax", "amin", "prod")
        for own, of in ((True, ""), (False, " of others only"))
    },
    "masked_scatter": lambda: between(Apply(filled)),
    "long cumulative sums": lambda: between(Apply(long_run)),
    "remainders": lambda: between(Apply(remainders)),
}
BAGS: dict[str, Build] = {
    "mean of bags": Bags,
    "sum of bags": lambda: Bags(mode="sum"),
    "largest of bags": lambda: Bags(mode="max"),
    "bags with padding": lambda: Bags(padding_idx=3),
    "largest of bags with padding": lambda: Bags(mode="max", padding_idx=3),
    "weighted bags": lambda: Bags(True, mode="sum", padding_idx=2),
}


@pytest.mark.extended(except_cases=["sum by index of others only"])
@pytest.mark.thorough(except_cases=["sum by index of others only", "amax by index", "masked_scatter", "weighted bags"])
@pytest.mark.filterwarnings("ignore:index_reduce")
@pytest.mark.parametrize("name", [*LAYERS, *BAGS])
def test_gathering_layers_and_embedding_bags_train_as_in_double_precision(name: str) -> None:
    torch.manual_seed(4)
    model, data = (LAYERS[name](), vectors()) if name in LAYERS else (BAGS[name](), labelled_sentences())
    error, where = Double(model, functional.cross_entropy, data).train(STEPS).worst
    assert error < BOUND, (where, error)
