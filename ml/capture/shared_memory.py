"""Distinct tensors of a model that share memory. A task gives each tensor its own, so it trains them apart."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from types import SimpleNamespace

import numpy as np
import torch
from numpy.lib.array_utils import byte_bounds
from torch import Tensor, nn


def find_shared_memory(tensors: Mapping[str, Tensor], written: Collection[str]) -> tuple[str, str] | None:
    """Return the names of a ``written`` tensor and of another one that has some of the same elements, if any."""
    spans = {name: _describe_memory(tensor) for name, tensor in tensors.items() if _has_memory(tensor)}
    reaching: list[str] = []  # the earlier tensors that end after the current one begins
    for name in sorted(spans, key=lambda name: byte_bounds(spans[name])):
        begin, _ = byte_bounds(spans[name])
        reaching = [other for other in reaching if byte_bounds(spans[other])[1] > begin]
        for other in reaching:
            is_relevant = (name in written or other in written) and tensors[name].device == tensors[other].device
            if is_relevant and np.shares_memory(spans[name], spans[other]):  # the columns of one matrix do not
                return (other, name) if other in written else (name, other)
        reaching.append(name)
    return None


def _has_memory(tensor: Tensor) -> bool:
    is_dense = type(tensor) in (Tensor, nn.Parameter) and tensor.layout == torch.strided
    return is_dense and not tensor.is_meta and tensor.numel() > 0


def _describe_memory(tensor: Tensor) -> np.ndarray:
    """Return an array with a tensor's addresses. It must not be read: they may be those of a GPU."""
    size = tensor.element_size()
    interface = {
        "version": 3,
        "data": (tensor.data_ptr(), True),
        "typestr": f"|V{size}",
        "shape": tuple(tensor.shape),
        "strides": tuple(size * stride for stride in tensor.stride()),
    }
    return np.asarray(SimpleNamespace(__array_interface__=interface))
