"""A known difference from PyTorch is refused before any training, unless ``accept`` has its name."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
import torch
from torch import Tensor, nn, optim
from torch.optim import lr_scheduler
from torch.utils.data import DataLoader

from solvent.ml.submitter.errors import KnownDifference
from tests.support.backends import Backend, copy_bits

pytestmark = pytest.mark.extended
X = torch.sin(torch.arange(84.0) ** 2).reshape(21, 4)
Y = (X[:, 0] > 0).long()


class MeanToken(nn.Module):
    """Averages over all positions of a row, also over its padding."""

    def __init__(self) -> None:
        super().__init__()
        self.embed = nn.Embedding(5, 2)

    def forward(self, tokens: Tensor) -> Any:
        return self.embed(tokens).mean(1)


def build(*layers: nn.Module, data: Any = (X, Y)) -> dict[str, Any]:
    """Return the keywords of a call."""
    torch.manual_seed(0)
    model = nn.Sequential(*layers, nn.Linear(4, 2))
    return {"model": model, "optimizer": optim.SGD(model.parameters(), 0.1), "data": data}


def with_padding() -> dict[str, Any]:
    """The batches have more lengths than a task has programs."""
    model = MeanToken()
    batches = [(torch.arange(4 * length).reshape(4, length) % 4 + 1, Y[:4]) for length in range(2, 11)]
    return {
        "model": model,
        "optimizer": optim.SGD(model.parameters(), 0.1),
        "data": DataLoader(batches, None),
        "steps": 9,
    }


def with_warm_up() -> dict[str, Any]:
    call = build()
    lr_scheduler.LambdaLR(call["optimizer"], lambda step: min(1, step / 5))
    return call


def with_schedule() -> dict[str, Any]:
    call = build()
    return call | {"scheduler": lr_scheduler.ExponentialLR(call["optimizer"], 0.9)}


def in_eval() -> dict[str, Any]:
    call = build(nn.BatchNorm1d(4))
    call["model"].eval()
    return call


def with_one_batch() -> dict[str, Any]:
    return build(data=lambda: (X[:8], Y[:8]))


def with_bytes() -> dict[str, Any]:
    return build(data=((X.abs() * 16).to(torch.uint8), Y))


# A difference is found before a backend is asked, so one case on a chain is enough.
@pytest.mark.parametrize(
    ("backend", "make", "name", "remedy"),
    [
        ("local", with_padding, "padding", "attention mask"),
        ("local", with_warm_up, "loop", "scheduler="),
        ("local", in_eval, "loop", r"model\.train\(\)"),
        ("local", with_one_batch, "data", "batch_size=None"),
        ("local", with_bytes, "data", "floats"),
        pytest.param("local", with_schedule, "loop", "schedule_interval", marks=pytest.mark.thorough),
        ("chain", with_schedule, "loop", "schedule_interval"),
    ],
    indirect=["backend"],
)
@pytest.mark.filterwarnings("ignore::solvent.ml.submitter.errors.TrainingDiffers")
def test_a_difference_trains_only_under_its_name(
    backend: Backend, make: Callable[[], dict[str, Any]], name: str, remedy: str
) -> None:
    call = {"loss": nn.CrossEntropyLoss(), "steps": 2, "compare": False} | make()
    model = call.pop("model")
    start = copy_bits(model)
    with pytest.raises(KnownDifference, match=f'{remedy}.*accept="{name}"'):
        backend.train(model, **call, accept="callback")
    assert copy_bits(model) == start
    backend.assert_paid(tasks=0)

    backend.train(model, **call, accept=name)
    assert (copy_bits(model) == start) == (make is with_warm_up)
    backend.assert_paid(tasks=1)
