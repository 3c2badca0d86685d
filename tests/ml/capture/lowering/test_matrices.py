"""Equations, inverses, determinants and Cholesky factors, compared with PyTorch in float64 as in `test_coverage`."""

from __future__ import annotations

from collections.abc import Callable

import pytest
import torch
from torch import Tensor, nn

from solvent.ml.capture.graph.builder import UnsupportedOperator
from tests.ml.capture.double import Double
from tests.ml.capture.lowering.layer_cases import BOUND, STEPS, WIDTH, Apply, between, vectors


def square(x: Tensor) -> Tensor:
    """A matrix [3, 3] for each sample, whose rows have to be swapped."""
    return x[:, :9].unflatten(1, (3, 3)) * 0.3 + torch.eye(3, dtype=x.dtype).roll(1, 0)


def positive(x: Tensor) -> Tensor:
    half = x[:, :9].unflatten(1, (3, 3)) * 0.3
    return half @ half.mT + torch.eye(3, dtype=x.dtype)


def wide(found: Tensor, x: Tensor) -> Tensor:
    """Beside what was there."""
    return torch.cat([found.flatten(1), x], 1)[:, :WIDTH] + x * 0.5


def kernel(x: Tensor) -> Tensor:
    """What a Gaussian process expects at the samples (Rasmussen and Williams 2006)."""
    alike = torch.exp(-torch.cdist(x, x).square() / 20) + 0.1 * torch.eye(len(x), dtype=x.dtype)
    return alike @ torch.cholesky_solve(x, torch.linalg.cholesky(alike))


FUNCTIONS: dict[str, Callable[[Tensor], Tensor]] = {
    "an inverse": lambda x: wide(torch.linalg.inv(square(x)), x),
    "equations": lambda x: wide(torch.linalg.solve(square(x), x[:, 3:].unflatten(1, (3, 3))), x),
    "equations from the right": lambda x: wide(
        torch.linalg.solve(square(x), x[:, 3:].unflatten(1, (3, 3)), left=False), x
    ),
    "equations for a vector": lambda x: wide(torch.linalg.solve(square(x), x[:, 9:]), x),
    "one matrix for all samples": lambda x: torch.linalg.solve(x[:, :8] * 0.2 + 2 * torch.eye(8, dtype=x.dtype), x),
    "a determinant": lambda x: x * torch.linalg.det(square(x)).unsqueeze(1),
    "a determinant's logarithm": lambda x: x * torch.linalg.slogdet(square(x))[1].unsqueeze(1),
    "a Cholesky factor": lambda x: wide(torch.linalg.cholesky(positive(x)), x),
    "a Cholesky factor above the diagonal": lambda x: wide(torch.linalg.cholesky(positive(x), upper=True), x),
    "an inverse from a Cholesky factor": lambda x: wide(torch.cholesky_inverse(torch.linalg.cholesky(positive(x))), x),
    "a Gaussian process": kernel,
}


@pytest.mark.extended(except_cases=["one matrix for all samples"])
@pytest.mark.thorough(except_cases=["one matrix for all samples", "a determinant", "a Gaussian process"])
@pytest.mark.parametrize("name", FUNCTIONS)
def test_small_matrices_train_as_in_double_precision(name: str) -> None:
    torch.manual_seed(4)
    error, where = Double(between(Apply(FUNCTIONS[name])), nn.CrossEntropyLoss(), vectors()).train(STEPS).worst
    assert error < BOUND, (where, error)


@pytest.mark.extended
def test_large_matrices_are_refused_with_the_bound() -> None:
    model = between(Apply(lambda x: x * torch.linalg.det(x.repeat(100, 100)[:100, :100])))
    with pytest.raises(UnsupportedOperator, match=r"size 100 .* 64"):
        Double(model, nn.CrossEntropyLoss(), vectors()).train(STEPS)
