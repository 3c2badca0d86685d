"""What a mask selects trains as in PyTorch, or is refused with a way round: its number of rows depends on data."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional

from solvent.ml.capture.data_dependent.masks import Selecting
from solvent.ml.capture.graph.builder import UnsupportedOperator
from tests.ml.capture.double import Double
from tests.ml.capture.lowering.layer_cases import BOUND, CLASSES, STEPS, WIDTH, Apply, Loss, between, vectors


class Mixture(nn.Module):
    """Three experts, each of which sees the samples that are sent to it."""

    def __init__(self, ask: Callable[[Mixture, Tensor, Tensor, Tensor], Tensor], chosen: int = 1) -> None:
        super().__init__()
        self.gate, self.ask, self.chosen = nn.Linear(WIDTH, 3), ask, chosen
        self.experts = nn.ModuleList(
            nn.Sequential(nn.Linear(WIDTH, 5), nn.GELU(), nn.LayerNorm(5), nn.Linear(5, CLASSES)) for _ in range(3)
        )

    def forward(self, x: Tensor) -> Tensor:
        return self.ask(self, x, *self.gate(x).softmax(1).topk(self.chosen))


def assign(layer: Mixture, x: Tensor, shares: Tensor, chosen: Tensor) -> Tensor:
    result = x.new_zeros(len(x), CLASSES)
    for number, expert in enumerate(layer.experts):
        result[chosen[:, 0] == number] = expert(x[chosen[:, 0] == number]) * shares[chosen[:, 0] == number]
    return result


def collect(layer: Mixture, x: Tensor, shares: Tensor, chosen: Tensor) -> Tensor:
    result = x.new_zeros(len(x), CLASSES)
    for number, expert in enumerate(layer.experts):
        rows, places = torch.where(chosen == number)
        part = x[None, rows].reshape(-1, WIDTH)
        result.index_add_(0, rows, expert(part) * shares[rows, places, None])
    return result


def write_by_index(layer: Mixture, x: Tensor, shares: Tensor, chosen: Tensor) -> Tensor:
    result = x.new_zeros(len(x), CLASSES)
    for number, expert in enumerate(layer.experts):
        rows = (chosen[:, 0] == number).nonzero().squeeze(1)
        result[rows] += expert(x.index_select(0, rows)) * shares[rows]
    return result


def skip(layer: Mixture, x: Tensor, shares: Tensor, chosen: Tensor) -> Tensor:
    """Experts to which nothing is sent are left out, and keep their weights: the optimizer finds no gradient."""
    result = x.new_zeros(len(x), CLASSES)
    for number, expert in enumerate(layer.experts):
        mask = chosen[:, 0] == number
        (rows,) = torch.where(mask)
        if mask.sum() == 0 if number == 0 else rows.numel() == 0 if number == 1 else not mask.any():
            continue
        result[mask] = expert(x[mask]) * shares[mask]
    return result


def careful(x: Tensor) -> Tensor:
    """What is asked for only where there is some."""
    high, (rows,) = x[:, 0] > 0.4, torch.where(x[:, 1] > 0.4)
    y = x.clone()
    if high.any():
        y[high] = x[high] * 0.5
    if high.sum().item() > 0:
        y = y + x[high].mean()
    if rows.numel() > 0:
        y.index_add_(0, rows, x[rows], alpha=0.5)
    if torch.isnan(x).any():
        raise ValueError(x)
    return y


def tokens(x: Tensor) -> Tensor:
    """Samples replaced by one, as masked models have it, and a part of others."""
    y = x.clone()
    y[x[:, 0] > 0.3] = x[0] * 0.5
    y[x[:, 1] > 0.5, 2:4] = 0.1
    y[y > 1.2] *= 0.5
    return y


def numbers(x: Tensor) -> Tensor:
    """Logarithms that only what is selected has."""
    large = x[x > 0.2]
    known = (x > 0)[:, 0] & (x > 0)[torch.arange(len(x)), 1]  # reading from a mask is no selection
    return (
        x * large.log().mean()
        + x[known].sum() * 0.1
        + x[x[:, 2] > 0].square().sum(0) * 0.1
        + large.sum() / large.numel()
    )


def halves(x: Tensor) -> Tensor:
    """Functions along the other dimension, products, and what is joined again."""
    part = x[x.sum(1) > 0]
    left, right = part.chunk(2, 1)
    joined = torch.cat([left * right, part.max(1, keepdim=True).values], 1) @ x[:7, :6]
    return x * joined.view(joined.shape[0], -1).softmax(1).sum(1).mean() + part.unsqueeze(2).squeeze(2).mean(0)


def gathered(x: Tensor) -> Tensor:
    """Rows read at their places, as DeBERTa's classifier reads those with a label."""
    places = (x[:, 0] > 0).nonzero()
    if places.size(0) > 0:
        return x + torch.gather(x, 0, places.expand(places.size(0), x.size(1))).square().mean(0)
    return x


def of_part(loss: Callable[..., Tensor]) -> Loss:
    """A loss of samples with even labels."""

    def compare(found: Tensor, label: Tensor) -> Tensor:
        known = label % 2 == 0
        return loss(found[known], label[known])

    return compare


def squares(found: Tensor, label: Tensor) -> Tensor:
    return functional.mse_loss(found, label[:, None].to(found.dtype).expand(-1, CLASSES))


MODELS: dict[str, Callable[[], nn.Module]] = {
    "assignment to what a mask selects": lambda: Mixture(assign),
    "sums at places where a condition holds": lambda: Mixture(collect, 2),
    "assignment to places": lambda: Mixture(write_by_index),
    "experts that are left out": lambda: Mixture(skip),
    "conditions on what there is": lambda: between(Apply(careful)),
    "one row for all that are selected": lambda: between(Apply(tokens)),
    "sums and means of what is selected": lambda: between(Apply(numbers)),
    "rows gathered at places": lambda: between(Apply(gathered)),
    "functions of rows": lambda: between(Apply(halves)),
    "pooling": lambda: between(Apply(lambda x: x * nn.MaxPool2d(2)(x.view(len(x), 1, 2, -1)[x[:, 0] > 0]).mean())),
    "masked_select": lambda: between(Apply(lambda x: x * x.masked_select(x[:, :1] > 0).mean())),
}
LOSSES: dict[str, Loss] = {
    "cross-entropy": of_part(nn.CrossEntropyLoss()),
    "cross-entropy, summed": of_part(nn.CrossEntropyLoss(reduction="sum", label_smoothing=0.1)),
    "squares": of_part(squares),
    "one by one": of_part(lambda found, label: functional.cross_entropy(found, label, reduction="none").mean()),
}


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["masked_select", "cross-entropy"])
@pytest.mark.parametrize("name", [*MODELS, *LOSSES])
def test_selections_train_as_in_double_precision(name: str) -> None:
    torch.manual_seed(4)
    model = MODELS[name]() if name in MODELS else between(nn.Tanh())
    error, where = Double(model, LOSSES.get(name, nn.CrossEntropyLoss()), vectors()).train(STEPS).worst
    assert error < BOUND, (where, error)


WITH_OPTIONS: dict[str, Callable[[Any, Tensor], Tensor]] = {
    "alpha": lambda x, rows: x.index_add(0, rows, x[rows], alpha=2),
    "source": lambda x, rows: x.clone().index_add_(0, rows, source=x[rows], alpha=-1),
    "index": lambda x, rows: x.index_select(dim=0, index=rows).sum(),
    "axis": lambda x, rows: x[rows].mean(axis=0, keepdims=True),
    "keepdim": lambda x, rows: x[rows].sum(0, True),
    "dtype": lambda x, rows: x[rows].sum(dtype=torch.long),
    "weight": lambda x, rows: functional.mse_loss(x[rows], x[rows].sin(), weight=x[rows].exp()),
    "size_average": lambda x, rows: functional.mse_loss(x[rows], x[rows].sin(), size_average=False),
    "reduce": lambda x, rows: functional.cross_entropy(x[rows], rows.clamp(max=2), reduce=False).mean(),
}


@pytest.mark.filterwarnings("ignore:size_average")
@pytest.mark.parametrize("name", WITH_OPTIONS)
def test_a_function_of_a_selection_keeps_its_options(name: str) -> None:
    x = torch.randn(6, 3)
    mask = torch.arange(6) % 2 == 1
    with Selecting():
        found = WITH_OPTIONS[name](x, *torch.where(mask))
    torch.testing.assert_close(found, WITH_OPTIONS[name](x, *torch.where(mask)))


REFUSED: dict[str, tuple[Callable[[Tensor], Tensor], str]] = {
    "rows are mixed": (lambda x: x * x[x[:, 0] > 0].softmax(0).sum(), "softmax of a masked selection"),
    "rows are numbered": (lambda x: x * len(x[x[:, 0] > 0]), "len.. of a masked selection"),
    "two masks": (lambda x: x * (x[x[:, 0] > 0] + x[x[:, 0] < 0]).sum(), "two masks"),
    "a result without a fixed shape": (lambda x: x[x[:, 0] > 0], "use torch.where, or multiply by the mask"),
    "Gaussian loss": (lambda x: x * nn.GaussianNLLLoss()(*[x[x > 0]] * 3), "gaussian_nll_loss of a masked"),
    "dropout": (lambda x: x * functional.dropout(x[x > 0]).sum(), "dropout of a masked selection"),
}


@pytest.mark.extended(except_cases=["rows are numbered"])
@pytest.mark.parametrize("name", REFUSED)
def test_an_unsupported_selection_is_refused_with_a_workaround(name: str) -> None:
    function, words = REFUSED[name]
    with pytest.raises(UnsupportedOperator, match=words):
        Double(between(Apply(function)), nn.CrossEntropyLoss(), vectors()).train(STEPS)
