"""Checks of where tensors are."""

from __future__ import annotations

import torch
from torch import nn

from tests.finetuning.simulated_gpu.device import GPU


def require_on_gpu(model: nn.Module, optimizer: torch.optim.Optimizer | None = None) -> None:
    """Check the weights, their gradients, the buffers, and the optimizer's moments."""
    tensors = [*model.parameters(), *model.buffers()]
    tensors += [weight.grad for weight in model.parameters() if weight.grad is not None]
    for state in optimizer.state.values() if optimizer else ():
        tensors += [tensor for name, tensor in state.items() if name != "step"]
    assert {tensor.device for tensor in tensors} == {GPU}


def read_state(model: nn.Module) -> dict[str, list[float]]:
    """Return a model's values, which compare equal on any devices."""
    return {name: tensor.flatten().tolist() for name, tensor in model.state_dict().items()}
