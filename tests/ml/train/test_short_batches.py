"""A batch that is shorter than the others trains as in PyTorch, by default."""

from __future__ import annotations

import copy
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.utils.data import DataLoader, TensorDataset

from tests.support.backends import Backend

pytestmark = pytest.mark.extended


def assert_trains_as_the_loop(backend: Backend, model: nn.Module, loader: DataLoader[Any]) -> None:
    own = copy.deepcopy(model)
    optimizer = torch.optim.SGD(own.parameters(), 0.1)
    for _ in range(3):
        for inputs, labels in loader:
            optimizer.zero_grad()
            nn.functional.cross_entropy(own(inputs), labels).backward()
            optimizer.step()

    backend.train(model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), 0.1), loader, epochs=3)
    torch.testing.assert_close(model.state_dict(), own.state_dict(), rtol=1e-4, atol=1e-5)


@pytest.mark.thorough(except_cases=["local-70"])
@pytest.mark.parametrize("rows", [70, 72])  # copies of the last 8 rows would change only the running variance
def test_batch_norm_ends_at_the_weights_and_statistics_of_the_loop(backend: Backend, rows: int) -> None:
    model = nn.Sequential(nn.Linear(8, 8, bias=False), nn.BatchNorm1d(8), nn.Tanh(), nn.Linear(8, 4))
    loader = DataLoader(TensorDataset(torch.randn(rows, 8), torch.randint(4, (rows,))), 16)
    assert_trains_as_the_loop(backend, model, loader)


class LastState(nn.Module):
    """Reads the last position of a row, which padding would move."""

    def __init__(self) -> None:
        super().__init__()
        self.recurrent = nn.GRU(2, 3, batch_first=True)

    def forward(self, sequences: Tensor) -> Any:
        return self.recurrent(sequences)[0][:, -1]


@pytest.mark.thorough
def test_a_recurrent_model_gets_each_batch_at_its_own_length(backend: Backend) -> None:
    batches: Any = [(torch.randn(4, length, 2), torch.randint(3, (4,))) for length in (2, 4, 3, 2)]
    assert_trains_as_the_loop(backend, LastState(), DataLoader(batches, batch_size=None))
