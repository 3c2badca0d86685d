"""Copies of weights and moments in memory that NumPy allocates.

NumPy asks Linux for huge pages, and PyTorch does not. With small pages, most of the time of a large copy goes to page
faults. Such a tensor is on the CPU whatever the default device, and cannot be resized.
"""

from __future__ import annotations

import numpy as np
import torch
from torch import Tensor

from solvent.ml.training.uncached_files import read_uncached

HUGE_PAGES_FROM = 4 * 2**20
"""The bytes of an array from which NumPy asks for huge pages."""


def copy_to_tensor(array: np.ndarray) -> Tensor:
    """Return a tensor with a copy of an array, which may be read-only. Raises `ArtifactError` for a changed file."""
    copy = read_uncached(array)
    return torch.from_numpy(array.copy() if copy is None else copy)


def copy_tensor(tensor: Tensor) -> Tensor:
    """Return a detached copy of any tensor."""
    tensor = tensor.detach()
    is_plain = type(tensor) is Tensor and tensor.is_cpu and tensor.layout == torch.strided
    if is_plain and tensor.dtype == torch.float32 and tensor.is_contiguous() and tensor.nbytes >= HUGE_PAGES_FROM:
        return torch.from_numpy(np.empty(tensor.shape, np.float32)).copy_(tensor)
    return tensor.clone()
