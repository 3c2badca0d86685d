"""Models whose rows depend on each other train on a loader's short last batch as it is."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import torch
from torch import Tensor, nn, optim
from torch.nn import functional
from torch.utils.data import DataLoader, TensorDataset

from tests.support.backends import Backend, copy_bits

pytestmark = pytest.mark.extended
ROWS, BATCH_SIZE, EPOCHS = 19, 8, 2
ROUNDING = 1e-4
"""The largest distance from PyTorch's state, as a share of how far that has moved."""


class Script(NamedTuple):
    """The first arguments of `solvent.train`."""

    model: nn.Module
    loss: Callable[[Tensor, Tensor], Tensor]
    optimizer: optim.Optimizer
    loader: DataLoader[Any]


class Residual(nn.Sequential):
    def forward(self, images: Tensor) -> Tensor:
        return functional.relu(images + super().forward(images))


def convolve(inputs: int, outputs: int) -> list[nn.Module]:
    return [nn.Conv2d(inputs, outputs, 3, padding=1, bias=False), nn.BatchNorm2d(outputs)]


def build_resnet() -> Script:
    torch.manual_seed(0)
    block = Residual(*convolve(4, 4), nn.ReLU(), *convolve(4, 4))
    model = nn.Sequential(*convolve(3, 4), nn.ReLU(), block, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(4, 3))
    loader = DataLoader(TensorDataset(torch.randn(ROWS, 3, 6, 6), torch.randint(3, (ROWS,))), BATCH_SIZE)
    return Script(model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), 0.05, momentum=0.9), loader)


class Retriever(nn.Module):
    """Scores each query of a batch against each of its passages. A row has a query and its own passage."""

    def __init__(self) -> None:
        super().__init__()
        self.tokens = nn.Embedding(20, 8)
        self.projection = nn.Linear(8, 8)

    def forward(self, pairs: Tensor) -> Tensor:
        embeddings = functional.normalize(self.projection(self.tokens(pairs).mean(2)), dim=-1)
        return 5 * embeddings[:, 0] @ embeddings[:, 1].T


def rank_own_passage_first(scores: Tensor, weights: Tensor) -> Tensor:
    return (weights * functional.cross_entropy(scores, torch.arange(len(scores)), reduction="none")).mean()


def build_retriever() -> Script:
    torch.manual_seed(0)
    model = Retriever()
    loader = DataLoader(TensorDataset(torch.randint(20, (ROWS, 2, 5)), torch.rand(ROWS) + 0.5), BATCH_SIZE)
    return Script(model, rank_own_passage_first, optim.SGD(model.parameters(), 0.1), loader)


def flatten(model: nn.Module) -> Tensor:
    return torch.cat([tensor.flatten() for tensor in model.state_dict().values() if tensor.is_floating_point()])


def assert_as_in_pytorch(trained: nn.Module, script: Script) -> None:
    """Run the ordinary loop of a script, and check that it ends where a model is."""
    model, loss, optimizer, loader = script
    start = flatten(model)
    for _ in range(EPOCHS):
        for inputs, targets in loader:
            optimizer.zero_grad()
            loss(model(inputs), targets).backward()
            optimizer.step()
    assert (flatten(trained) - flatten(model)).norm() < ROUNDING * (flatten(model) - start).norm()


@pytest.mark.thorough(except_cases=["build_resnet-chain"])
@pytest.mark.parametrize("backend", ["chain"], indirect=True)
@pytest.mark.parametrize("build", [build_resnet, build_retriever])
def test_a_short_batch_trains_as_in_pytorch_with_the_same_bits_locally_and_on_a_chain(
    build: Callable[[], Script], backend: Backend, tmp_path: Path
) -> None:
    paid = build()
    backend.train(*paid, epochs=EPOCHS, certify=tmp_path / "model")
    assert_as_in_pytorch(paid.model, build())
    assert backend.verify(tmp_path / "model").ok

    for keywords in ({"local": True}, {}):  # the second call finds the paid task
        again = build()
        backend.train(*again, epochs=EPOCHS, compare=False, **keywords)
        assert copy_bits(again.model) == copy_bits(paid.model)
    backend.assert_paid(tasks=1)


@pytest.mark.thorough
def test_a_loop_of_calls_keeps_the_short_batch_of_each_epoch(backend: Backend) -> None:
    script = build_resnet()
    for _ in range(EPOCHS):
        backend.train(*script, epochs=1, advance=True)
    assert_as_in_pytorch(script.model, build_resnet())
    backend.assert_paid(tasks=EPOCHS)


@pytest.mark.thorough
def test_a_private_task_keeps_its_short_batches(backend: Backend) -> None:
    script = build_retriever()
    request = replace(backend.terms["request"], readers=backend.list_readers())
    backend.train(*script, epochs=EPOCHS, request=request)
    assert_as_in_pytorch(script.model, build_retriever())
