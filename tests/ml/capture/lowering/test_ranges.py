"""Functions at exact powers, at multiples and at large arguments, in a compiled program and in PyTorch."""

from __future__ import annotations

import math
from collections.abc import Callable

import pytest
import torch
from torch import Tensor, nn

from solvent.ml.capture.initial import Normal
from solvent.ml.capture.trace.standard_step import capture_task
from solvent.ml.exact.executor import Executor
from solvent.ml.training.job import JobInputs
from tests.ml.capture.double import momentum
from tests.ml.capture.lowering.layer_cases import vectors
from tests.ml.capture.training import job_of, start_state

pytestmark = pytest.mark.extended
Function = Callable[[Tensor], Tensor]
SPECIAL = torch.tensor([0, -1, math.inf, -math.inf, math.nan])


class OfBuffer(nn.Module):
    """Gives a function of its buffer for every row."""

    def __init__(self, function: Function, arguments: Tensor) -> None:
        super().__init__()
        self.function, self.weight = function, nn.Parameter(torch.zeros(1))
        self.arguments = nn.Buffer(arguments)

    def forward(self, x: Tensor) -> Tensor:
        return x[:, :1] * self.weight + self.function(self.arguments)


def compiled(function: Function, arguments: Tensor) -> Tensor:
    model, data = OfBuffer(function, arguments), vectors()
    initial = {"weight": Normal(0.0, 1.0)}
    task = capture_task(
        model, nn.CrossEntropyLoss(), momentum(model), data.layout, batch_size=8, steps=1, initial=initial
    )
    checked, _, evaluation = task.check()
    job, given = job_of(checked, task, data, 8), data.layout[0].name
    batch = {given: JobInputs(job, data.fields, task.scalars).batch(0)[given]}
    result = Executor(evaluation).run_step(start_state(task, model), job, 0, batch, task.scalars[0])
    return torch.tensor(result.metrics["logits"][0])


def assert_as_in_pytorch(function: Function, arguments: Tensor) -> None:
    torch.testing.assert_close(compiled(function, arguments), function(arguments), rtol=0, atol=0, equal_nan=True)


@pytest.mark.parametrize("function", [lambda x: x[0] // x[1], lambda x: x[0].div(x[1], rounding_mode="floor")])
def test_floor_division_of_floats_gives_what_pytorch_gives(function: Function) -> None:
    torch.manual_seed(4)
    tenths = torch.arange(-30, 31) / 10
    drawn = torch.randn(2, 2000) * torch.tensor([[1e6], [1]])
    drawn = drawn[:, (drawn[0] / drawn[1]).abs() < 2**24]
    special = torch.tensor([[1, -1, 3e38, math.nan], [math.inf, math.inf, 2e38, 1]])
    assert_as_in_pytorch(function, torch.cat([torch.cartesian_prod(tenths, tenths).T, drawn, special], 1))


@pytest.mark.parametrize(
    "function", [torch.exp2, lambda x: 2**x, lambda x: 2.0 ** x.clamp(-99, 99).nan_to_num().long()]
)
def test_integer_powers_of_two_are_exact(function: Function) -> None:
    assert_as_in_pytorch(function, torch.cat([torch.arange(-260.0, 260), SPECIAL]))


@pytest.mark.parametrize(
    ("function", "base", "exponents"), [(torch.log2, 2, range(-149, 128)), (torch.log10, 10, range(-37, 39))]
)
def test_logarithms_are_exact_at_powers_of_their_base(function: Function, base: float, exponents: range) -> None:
    powers = torch.tensor([float(base) ** exponent for exponent in exponents])
    assert compiled(function, powers).tolist() == list(exponents)


@pytest.mark.parametrize("function", [torch.exp2, torch.log2, torch.log10, torch.sinh, torch.asinh, torch.acosh])
def test_functions_hold_for_small_and_large_arguments(function: Function) -> None:
    sizes = torch.cat([torch.logspace(-30, 38, 137), torch.linspace(0.5, 2, 100), torch.tensor([100.0])])
    arguments = torch.cat([sizes, -sizes, SPECIAL])
    wanted = function(arguments.double()).float()
    torch.testing.assert_close(compiled(function, arguments), wanted, rtol=5e-7, atol=0, equal_nan=True)
