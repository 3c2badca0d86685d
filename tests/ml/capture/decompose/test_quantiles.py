"""Quantiles give PyTorch's values, and the same program under every release of it."""

from __future__ import annotations

from collections.abc import Callable
from itertools import product

import pytest
import torch
from torch import Tensor, nn, quantile

from solvent.ml.capture.decompose.quantiles import INTERPOLATIONS, Float32Quantiles
from solvent.ml.capture.graph.builder import Refused
from solvent.ml.capture.trace.standard_step import capture_task
from solvent.runtime.vm.job import Field


@pytest.mark.parametrize("interpolation", INTERPOLATIONS)
@pytest.mark.parametrize("function", [torch.quantile, Tensor.nanquantile])
def test_values_and_shapes_are_those_of_pytorch(function: Callable[..., Tensor], interpolation: str) -> None:
    source = torch.randn(3, 4, 6, generator=torch.Generator().manual_seed(0))
    source[0, 1, 2] = source[2, 0] = torch.nan
    fractions = 0.0, 0.37, 1, torch.tensor(0.5), torch.tensor([0.25, 0.81])
    cases = [*product([source], fractions, (None, 0, 1, -1), (False, True)), (torch.tensor(2.0), 0.5, 0, True)]
    for case in cases:
        with Float32Quantiles():
            found = function(*case, interpolation=interpolation)
        torch.testing.assert_close(found, function(*case, interpolation=interpolation), equal_nan=True)


def test_wrong_arguments_are_refused() -> None:
    with Float32Quantiles(), pytest.raises(Refused, match=r"between 0 and 1, got 1\.5"):
        torch.ones(3).quantile(1.5)
    with Float32Quantiles(), pytest.raises(Refused, match="interpolation='cubic'; use one of linear, midpoint"):
        torch.ones(3).quantile(0.5, interpolation="cubic")


class Scaled(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.l = nn.Linear(4, 24)

    def forward(self, x: Tensor) -> Tensor:
        y = self.l(x)
        return y * (quantile(y.view(-1, 4, 6), 0.3, 1) ** 2).sum()


@pytest.mark.extended
def test_the_program_is_the_one_that_release_0_2_0_captured() -> None:
    model, fields = Scaled(), (Field("x", "f32", (4,)), Field("y", "i32", ()))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    task = capture_task(model, nn.CrossEntropyLoss(), optimizer, fields, batch_size=3, steps=1)
    assert task.check()[0].root.hex().startswith("0cf7247a0355")
