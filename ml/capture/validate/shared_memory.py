"""Distinct tensors of a model that share memory. A task gives each tensor its own, so it trains them apart."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from types import SimpleNamespace

import numpy as np
import torch
from numpy.lib.array_utils import byte_bounds
from torch import Tensor, nn

SHARES_MEMORY = (
    "{} shares its memory with {}, but a task gives each tensor its own: copy one of them with clone(), or tie two "
    "weights by assigning the parameter itself (b.weight = a.weight)"
)


def find_shared_memory(tensors: Mapping[str, Tensor], written: Collection[str]) -> tuple[str, str] | None:
    """Return the names of a ``written`` tensor and of another one that has some of the same elements, if any."""
    arrays = {name: _view_as_array(tensor) for name, tensor in tensors.items() if _has_memory(tensor)}
    reaching: list[str] = []  # the earlier tensors that end after the current one begins
    for name in sorted(arrays, key=lambda name: byte_bounds(arrays[name])):
        begin, _ = byte_bounds(arrays[name])
        reaching = [other for other in reaching if byte_bounds(arrays[other])[1] > begin]
        for other in reaching:
            # Ranges may overlap without a shared element, as the columns of a matrix do.
            if (name in written or other in written) and np.shares_memory(arrays[name], arrays[other]):
                return (other, name) if other in written else (name, other)
        reaching.append(name)
    return None


def _has_memory(tensor: Tensor) -> bool:
    is_dense = type(tensor) in (Tensor, nn.Parameter) and tensor.layout == torch.strided
    return is_dense and tensor.is_cpu and tensor.numel() > 0


def _view_as_array(tensor: Tensor) -> np.ndarray:
    """Return an array with a tensor's addresses, whatever its dtype. It must not outlive the tensor."""
    size = tensor.element_size()
    interface = {
        "version": 3,
        "data": (tensor.data_ptr(), True),
        "typestr": f"|V{size}",
        "shape": tuple(tensor.shape),
        "strides": tuple(size * stride for stride in tensor.stride()),
    }
    return np.asarray(SimpleNamespace(__array_interface__=interface))
