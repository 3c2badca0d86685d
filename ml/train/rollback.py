"""Resetting the user's model and optimizer if a call of `solvent.train` fails.

A call is recognised by the state that it starts from. If that stayed changed, the repeated call would pay again.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import torch
from torch import nn
from torch.optim import Optimizer


@contextmanager
def resetting_weights_on_error(model: nn.Module) -> Iterator[None]:
    """Reset the trainable parameters, which ones those are, and the buffers if this block raises."""
    requires_grad = {parameter: parameter.requires_grad for parameter in model.parameters()}
    tensors = [*(parameter for parameter in model.parameters() if parameter.requires_grad), *model.buffers()]
    values = [tensor.detach().to("cpu", copy=True) for tensor in tensors]
    try:
        yield
    except BaseException:
        with torch.no_grad():
            for tensor, value in zip(tensors, values, strict=True):
                tensor.copy_(value)
        for parameter, is_trainable in requires_grad.items():
            parameter.requires_grad_(is_trainable)
        raise


@contextmanager
def resetting_optimizer_on_error(optimizer: Optimizer) -> Iterator[None]:
    """Reset the optimizer's state and the options of its groups if this block raises."""
    state = dict(optimizer.state)
    groups = [dict(group) for group in optimizer.param_groups]
    try:
        yield
    except BaseException:
        optimizer.state.clear()
        optimizer.state.update(state)
        for group, options in zip(optimizer.param_groups, groups, strict=False):
            group.clear()
            group.update(options)
        raise
