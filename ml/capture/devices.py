"""Models on a GPU, which are captured on the CPU."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from torch import nn


@contextmanager
def on_cpu(*modules: Any) -> Iterator[None]:
    """Move the tensors of these modules from a GPU to the CPU, where they are captured, and back afterwards."""
    layers = [module for module in modules if isinstance(module, nn.Module)]
    tensors = [tensor for layer in layers for tensor in (*layer.parameters(), *layer.buffers())]
    before = [(tensor, tensor.device) for tensor in tensors if tensor.device.type not in ("cpu", "meta")]
    try:
        for tensor, _ in before:
            tensor.data = tensor.data.cpu()
        yield
    finally:
        for tensor, device in before:
            tensor.data = tensor.data.to(device)
