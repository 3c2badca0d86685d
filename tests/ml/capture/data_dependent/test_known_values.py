"""Code that reads known values, and inserts images among tokens, trains as in PyTorch."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
import torch
from torch import Tensor, nn

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.data_dependent.known_values import KnownValues
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.capture.lowering import scattering

pytestmark = pytest.mark.extended


def count_compared_steps(change: Callable[[Tensor], Tensor], folder: Path) -> int:
    """Compile a loss of the changed outputs [4, 27], which compares it with PyTorch."""

    def loss(output: Tensor, target: Tensor) -> Tensor:
        return nn.functional.mse_loss(change(output), target)

    torch.manual_seed(0)
    model = nn.Linear(3, 27)
    data = torch.randn(8, 3), torch.randn(8, 27)
    config = from_objects(model, loss, torch.optim.SGD(model.parameters(), 0.1), data, steps=2, batch_size=4)
    return compile_task(config, folder).compared_steps


def test_known_values_decide_shapes_and_positions(tmp_path: Path) -> None:
    def change(output: Tensor) -> Tensor:
        with KnownValues():
            lengths = torch.tensor([2, 5, 2]) * 3
            groups = torch.repeat_interleave(torch.arange(3), lengths)
            ends = lengths.cumsum(0, dtype=torch.int32)
            parts = output.split(lengths.tolist(), 1)
            # As in SmolVLM, each number is on a boundary, but for rounding.
            fractions = torch.arange(ends[-1]) * (1.0 / lengths.sum())
            buckets = torch.bucketize(fractions, torch.arange(1 / 27, 1.0, 1 / 27), right=True)
            return torch.cat(parts[::-1], 1) * groups + buckets

    assert count_compared_steps(change, tmp_path) == 2


@pytest.mark.thorough
@pytest.mark.parametrize("source", ["data", "random numbers"])
def test_a_tensor_is_no_longer_known_after_a_write_to_its_view(source: str, tmp_path: Path) -> None:
    def change(output: Tensor) -> Tensor:
        with KnownValues():
            scale = torch.ones(2)
            if source == "data":
                scale[:1].copy_(output.detach()[0, :1])
            else:
                scale[:1].uniform_()
            return output * scale.tolist()[0]

    with pytest.raises(UnsupportedOperator, match="static graph"):
        count_compared_steps(change, tmp_path)


def test_more_values_than_float32_counts_are_scattered_by_rows_or_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scattering, "MAX_COUNTED", 30)
    rows = torch.tensor([[False], [True], [False], [True]])
    assert count_compared_steps(lambda output: output.masked_scatter(rows, 2 * output[:3]), tmp_path / "rows") == 2
    with pytest.raises(UnsupportedOperator, match="108 values exceed the limit of 30"):
        count_compared_steps(lambda output: output.masked_scatter(output > 0, 2 * output), tmp_path / "elements")


def test_a_known_tensor_stays_known_when_it_is_cast(tmp_path: Path) -> None:
    def change(output: Tensor) -> Tensor:
        with KnownValues():
            places = (torch.linspace(0, 5, 27).int() + 1).tolist()
        return output[:, torch.tensor(places)]

    assert count_compared_steps(change, tmp_path)
