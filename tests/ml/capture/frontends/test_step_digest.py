"""A step's digest changes with what it trains, and with nothing else."""

from __future__ import annotations

from collections.abc import Callable
from types import FunctionType
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.guards.loss_guard import LossGuard
from solvent.ml.capture.frontends.trainers.guards.step_digest import StepDigester

pytestmark = pytest.mark.extended
SHAPES = (("x", np.dtype(np.float32), (4, 3)),)
Loss = Callable[[Any, Tensor, float], Tensor]
"""Of the model, the batch, and a value that is 1 at first and then 2."""


class Flip(nn.Module):
    factor = 1.0

    def forward(self, x: Tensor) -> Tensor:
        return x * self.factor if torch.rand(()) < 0.5 else x


class Net(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.layer = nn.Linear(3, 3)
        self.norm = nn.BatchNorm1d(3)
        self.flip = Flip()
        self.register_buffer("frequencies", torch.arange(3.0))
        self.register_buffer("count", torch.zeros(()))
        self.cache: Tensor | None = None


def behind_a_mask(net: Any, x: Tensor, value: float) -> Tensor:
    loss = net.layer(x).sum()
    if torch.isnan(loss).any():
        raise ValueError("diverged")
    return loss + value * net.layer(x[x[:, 0] > 9]).sum() if (x[:, 0] > 9).any() else loss


def behind_a_coin(net: Any, x: Tensor, value: float) -> Tensor:
    net.flip.factor = value
    return net.layer(net.flip(x)).sum()


def through_a_view(net: Any, x: Tensor, value: float) -> Tensor:
    y = net.layer(x)
    y[0].mul_(value)
    return y.sum()


def in_a_gradient_hook(net: Any, x: Tensor, value: float) -> Tensor:
    y = net.layer(x)
    y.register_hook(lambda gradient: gradient * value)
    return y.sum()


def by_a_buffer_that_is_zero(net: Any, x: Tensor, value: float) -> Tensor:
    loss = net.layer(x).sum() * (net.count * value)
    net.count += 1
    return loss


def in_running_statistics(net: Any, x: Tensor, value: float) -> Tensor:
    net.norm(x * value)
    return net.layer(x).sum()


def by_one_or_two_draws(net: Any, x: Tensor, value: float) -> Tensor:
    noise = torch.randn_like(x)
    return (net.layer(x + noise) - (noise if value == 1 else torch.randn_like(x))).sum()


def only_logged(net: Any, x: Tensor, value: float) -> Tensor:
    loss = net.norm(net.layer(x)).sum()
    if value == 2:
        print(f"{loss.item() * value:.2f}", x.argmax(1).unique().tolist())
    return loss


def with_a_cache(net: Any, x: Tensor, _: float) -> Tensor:
    if net.cache is None:
        net.cache = net.frequencies.cos() * x.new_ones(3)
    return net.layer(x * net.cache).sum()


def compare_digests(loss: Loss) -> bool:
    net = Net()
    before = {name: tensor.clone() for name, tensor in net.state_dict().items()}
    digester = StepDigester(net)

    def digest(value: float) -> bytes:
        return digester.digest(lambda fields: loss(net, fields["x"], value), SHAPES, {}).value

    first = digest(1.0)
    assert digest(1.0) == first
    is_same = digest(2.0) == first
    torch.testing.assert_close(net.state_dict(), before)
    return is_same


@pytest.mark.parametrize(
    "loss",
    [
        behind_a_mask,
        behind_a_coin,
        through_a_view,
        in_a_gradient_hook,
        by_a_buffer_that_is_zero,
        in_running_statistics,
        by_one_or_two_draws,
    ],
)
def test_a_value_that_the_training_reads_changes_the_digest(loss: Loss) -> None:
    assert not compare_digests(loss)


@pytest.mark.parametrize("loss", [only_logged, with_a_cache])
def test_logging_and_caching_do_not_change_the_digest(loss: Loss) -> None:
    assert compare_digests(loss)


@pytest.mark.parametrize(
    ("module", "has_users_loss", "changes_state", "expected_runs"),
    [("peft", False, False, 1), ("peft", False, True, 2), ("peft", True, False, 2), ("script", False, False, 2)],
)
def test_the_first_step_is_repeated_only_if_it_may_have_effects(
    module: str, has_users_loss: bool, changes_state: bool, expected_runs: int
) -> None:
    layer = nn.Linear(3, 3)
    state = {"steps": 0}
    runs = []

    def step(fields: dict[str, Any]) -> Tensor:
        runs.append(None)
        if changes_state:
            state["steps"] += 1
        return layer(fields["x"]).sum()

    step_of_module = FunctionType(step.__code__, {"__name__": module}, closure=step.__closure__)
    LossGuard(layer, lambda: [state]).validate(step_of_module, SHAPES, {}, {}, 1, has_users_loss)
    assert len(runs) == expected_runs
    assert state["steps"] == int(changes_state)


def test_a_late_hook_on_a_node_is_found_after_a_first_step_that_ran_once() -> None:
    layer = nn.Linear(3, 3)
    nodes = []

    def step(fields: dict[str, Any]) -> Tensor:
        output = layer(fields["x"])
        nodes.append(output.grad_fn)
        return output.sum()

    librarys_step = FunctionType(step.__code__, {"__name__": "peft"}, closure=step.__closure__)
    guard = LossGuard(layer, list)
    guard.validate(librarys_step, SHAPES, {}, {}, 1, has_users_loss=False)
    (node,) = nodes
    node.register_prehook(lambda gradients: gradients)
    with pytest.raises(UnsupportedTrainer, match="hook"):
        guard.digester.validate_nodes()
