"""Running a loop in plain PyTorch and within `solvent.record`, and small models to do that with."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from safetensors.torch import load_file
from torch import Tensor, nn

import solvent

Recorder = Callable[[Any, Any], AbstractContextManager[Any]]
Loop = Callable[[Recorder], list[float] | None]
"""Trains a model within the recorder's block, and returns the numbers that it has logged."""
Weights = dict[str, Tensor]


class Trained(NamedTuple):
    first: Weights
    last: Weights
    log: np.ndarray


def copy_weights(model: nn.Module) -> Weights:
    return {name: tensor.detach().clone() for name, tensor in model.state_dict().items()}


def run_loop(loop: Loop, folder: Path | None) -> Trained:
    """Run a loop from fixed seeds; without a ``folder``, in plain PyTorch."""
    torch.manual_seed(0)
    np.random.seed(0)
    random.seed(0)
    starts = []

    def recorder(model: Any, optimizer: Any) -> AbstractContextManager[Any]:
        plain = getattr(model, "_orig_mod", model)
        starts.append((plain, copy_weights(plain)))
        return nullcontext() if folder is None else solvent.record(model, optimizer, certify=folder, include_data=True)

    log = loop(recorder)
    return Trained(starts[0][1], copy_weights(starts[-1][0]), np.array(log or [], float))


def measure(one: Weights, other: Weights) -> float:
    return float(sum(float((one[name].double() - other[name].double()).square().sum()) for name in one) ** 0.5)


def assert_certifies(folder: Path, weights: Weights) -> None:
    """Assert that a folder has these weights, bit for bit, and replays."""
    saved = load_file(folder / "model.safetensors")
    assert saved
    for name, tensor in saved.items():
        assert torch.equal(tensor, weights[name].to(tensor.dtype)), name
    solvent.verify_by_replay(folder)


def assert_as_in_pytorch(loop: Loop, folder: Path, tolerance: float = 2e-3) -> None:
    """Assert that a recorded loop trains and logs as in plain PyTorch, and is certified."""
    plain, recorded = run_loop(loop, None), run_loop(loop, folder)
    assert measure(recorded.last, plain.last) < tolerance * measure(plain.last, plain.first)
    np.testing.assert_allclose(recorded.log, plain.log, rtol=tolerance, atol=tolerance)
    assert_certifies(folder, recorded.last)


def build_classifier(*middle: nn.Module) -> nn.Sequential:
    return nn.Sequential(nn.Linear(6, 16), nn.Tanh(), *middle, nn.Linear(16, 3))


def draw_rows(count: int) -> tuple[Tensor, Tensor]:
    inputs = torch.randn(count, 6)
    return inputs, (inputs[:, :3] + 0.5 * torch.randn(count, 3)).argmax(1)


def draw_batches(count: int, size: int = 8) -> Iterator[tuple[Tensor, Tensor]]:
    inputs, targets = draw_rows(count * size)
    return zip(inputs.split(size), targets.split(size), strict=True)


def descend(optimizer: torch.optim.Optimizer, loss: Tensor) -> float:
    """Make one update, and return the loss."""
    optimizer.zero_grad()
    torch.autograd.backward(loss)
    optimizer.step()
    return loss.item()
