"""Setting and restoring the training or evaluation mode of a model's layers."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from torch import nn


@contextmanager
def keeping_modes(model: nn.Module) -> Iterator[None]:
    """Restore every layer's training or evaluation mode after this block."""
    before = model.training
    modes = [(layer, layer.training) for layer in model.modules()]
    try:
        yield
    finally:
        model.train(before)  # models from archives do more here than to set a flag
        for layer, mode in modes:
            layer.training = mode


@contextmanager
def training_mode(model: nn.Module) -> Iterator[None]:
    """Keep layers in `eval()` frozen, unless the whole model is in `eval()`, as pretrained ones are."""
    with keeping_modes(model):
        layers = list(model.modules())
        frozen = [layer for layer in layers if not layer.training]
        model.train()  # a model's own may freeze some layers
        if len(frozen) < len(layers):
            for layer in frozen:
                layer.training = False
        yield
