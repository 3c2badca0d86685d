"""A step that rewinds the random generator is refused by name, since a program's draws never repeat."""

from __future__ import annotations

from pathlib import Path

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.utils.checkpoint import checkpoint

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.graph.builder import UnsupportedOperator
from tests.ml.capture.trace.augmented_model import Augment, Net, X, compile_with


def restore_state(x: Tensor) -> Tensor:
    state = torch.get_rng_state()
    first = functional.dropout(x)
    torch.set_rng_state(state)
    return first + functional.dropout(x)


def restore_generator(x: Tensor) -> Tensor:
    state = torch.default_generator.get_state()
    first = torch.randn_like(x)
    torch.default_generator.set_state(state)
    return x * first + torch.randn_like(x)


def seed(x: Tensor) -> Tensor:
    torch.manual_seed(1)
    return x + torch.rand(4)


def seed_again(x: Tensor) -> Tensor:
    first = torch.rand(4)
    torch.manual_seed(torch.initial_seed())
    return x * first + torch.rand(4)


def fork(x: Tensor) -> Tensor:
    """Every step draws the same numbers."""
    with torch.random.fork_rng(devices=[]):
        return x + torch.rand(4)


def fork_under_a_condition(x: Tensor) -> Tensor:
    mask = x[:, 0] > 0
    result = x.clone()
    if mask.any():
        result[mask] = fork(x)[mask]
    return result


@pytest.mark.extended
@pytest.mark.parametrize("augment", [restore_state, restore_generator, seed, seed_again, fork, fork_under_a_condition])
def test_a_rewinding_step_is_refused_with_the_line_of_its_draw(augment: Augment, tmp_path: Path) -> None:
    model = Net(augment)
    config = from_objects(model, nn.MSELoss(), torch.optim.SGD(model.parameters()), (X, X), steps=5)
    state = torch.get_rng_state()
    with pytest.raises(UnsupportedOperator, match=r"test_rewinding.py:\d+: the step rewinds.*fork_rng"):
        compile_task(config, tmp_path)
    assert torch.equal(torch.get_rng_state(), state)


def fork_without_a_draw(x: Tensor) -> Tensor:
    x = functional.dropout(x)
    with torch.random.fork_rng(devices=[]):
        x = functional.dropout(x, 0.0)
        heads = x[None, None]
        x = functional.scaled_dot_product_attention(heads, heads, heads)[0, 0]
    return functional.dropout(x)


def recompute(x: Tensor) -> Tensor:
    x = checkpoint(functional.dropout, x, use_reentrant=False)
    result: Tensor = checkpoint(functional.dropout, x, use_reentrant=True)
    return result


@pytest.mark.extended
@pytest.mark.parametrize("augment", [fork_without_a_draw, recompute])
def test_restoring_the_generator_is_accepted_if_no_draw_repeats(augment: Augment, tmp_path: Path) -> None:
    assert compile_with(augment, tmp_path, compare=True).compared_steps == 5
