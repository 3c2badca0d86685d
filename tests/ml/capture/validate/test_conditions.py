"""A condition on a mask is refused by name if it guards a buffer or skips the step, since a program has no branches."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.user_step.eager import Training
from solvent.ml.capture.user_step.objective import find_objective
from solvent.ml.capture.validate.diagnosis import find_frozen

X = torch.sin(torch.arange(64.0)).reshape(16, 4)
Rest = Callable[[Any, Tensor, Tensor], Tensor | None]


class Net(nn.Module):
    def __init__(self, rest: Rest) -> None:
        super().__init__()
        self.layer = nn.Linear(4, 4)
        self.register_buffer("centre", torch.zeros(4))
        self.rest = rest

    def forward(self, x: Tensor, y: Tensor) -> Tensor | None:
        return self.rest(self, self.layer(x) - self.centre.clone(), y[:, 0] > 0)


def guard_average(net: Any, z: Tensor, mask: Tensor) -> Tensor:
    if mask.any():
        net.centre.copy_(0.9999 * net.centre + 0.0001 * z.detach()[mask].mean(0))
    return z.pow(2).mean()


def check_first(net: Any, z: Tensor, mask: Tensor) -> Tensor:
    if z.isnan().any():
        raise ValueError(z)
    return guard_average(net, z, mask)


def skip(net: Any, z: Tensor, mask: Tensor) -> Tensor | None:
    return z.pow(2).mean() if mask.any() else None


def skip_without_either(net: Any, z: Tensor, mask: Tensor) -> Tensor | None:
    return z.pow(2).mean() if mask.any() or (z[:, 0] > -9).any() else None


def assert_rows(net: Any, z: Tensor, mask: Tensor) -> Tensor:
    assert mask.any()
    return z.pow(2).mean()


def select_average(net: Any, z: Tensor, mask: Tensor) -> Tensor:
    net.centre.copy_(torch.where(mask.any(), 0.9 * net.centre + 0.1 * z.detach()[mask].mean(0), net.centre))
    return z.pow(2).mean()


def diagnose(rest: Rest) -> str | None:
    model = Net(rest)
    batch = {"x": X.numpy(), "y": X.numpy()}
    training = Training(model, find_objective(model, None, list(batch)), torch.optim.SGD(model.parameters()))
    cause = find_frozen(training, batch, ())
    assert not model.centre.any()
    return cause


@pytest.mark.parametrize(
    ("rest", "words"),
    [
        (guard_average, "whether the buffer centre is updated"),
        (check_first, "whether the buffer centre is updated"),
        (skip, "cannot skip an update"),
        (skip_without_either, "cannot skip an update"),
    ],
)
def test_a_condition_is_named(rest: Rest, words: str) -> None:
    assert words in str(diagnose(rest))


def test_an_assertion_is_accepted() -> None:
    assert diagnose(assert_rows) is None


@pytest.mark.extended
def test_the_advised_form_of_a_guarded_buffer_trains(tmp_path: Path) -> None:
    model = Net(select_average)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    config = from_objects(model, None, optimizer, {"x": X, "y": X}, steps=5, batch_size=2)
    assert compile_task(config, tmp_path).compared_steps == 5
