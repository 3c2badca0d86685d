"""An epoch's short last batch trains as in PyTorch, also if the rows of a batch depend on each other."""

from __future__ import annotations

import copy

import pytest
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import solvent
from tests.support.backends import Backend, copy_bits

pytestmark = pytest.mark.extended


class Block(nn.Module):
    """A residual block of a ResNet."""

    def __init__(self) -> None:
        super().__init__()
        self.layers = nn.Sequential(nn.Conv2d(2, 2, 3, padding=1, bias=False), nn.BatchNorm2d(2), nn.ReLU())

    def forward(self, images: torch.Tensor) -> torch.Tensor:
        return images + self.layers(images)


@pytest.mark.parametrize("rows", [22, 24], ids=["rows that do not divide a batch", "rows that do"])
@pytest.mark.thorough(except_cases=["local-rows that do", "chain-rows that do not divide a batch"])
def test_batch_norm_ends_at_the_weights_and_statistics_of_the_loop(backend: Backend, rows: int) -> None:
    model = nn.Sequential(Block(), nn.Flatten(), nn.Linear(18, 4, bias=False), nn.BatchNorm1d(4))
    loader = DataLoader(TensorDataset(torch.randn(rows, 2, 3, 3), torch.randint(4, (rows,))), 16)
    own = copy.deepcopy(model)
    local = copy.deepcopy(model)
    optimizer = torch.optim.SGD(own.parameters(), 0.1)
    for _ in range(3):
        for images, labels in loader:
            optimizer.zero_grad()
            nn.functional.cross_entropy(own(images), labels).backward()
            optimizer.step()

    backend.train(model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), 0.1), loader, epochs=3)
    torch.testing.assert_close(model.state_dict(), own.state_dict(), rtol=1e-4, atol=1e-5)
    if not backend.is_local:
        optimizer = torch.optim.SGD(local.parameters(), 0.1)
        solvent.train(local, nn.CrossEntropyLoss(), optimizer, loader, epochs=3, local=True)
        assert copy_bits(model) == copy_bits(local)
