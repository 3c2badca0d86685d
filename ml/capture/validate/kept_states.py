"""Copies of the states of PyTorch's run, which wait for the program's. Large ones wait in a temporary file."""

from __future__ import annotations

import shutil
import tempfile
import warnings
from collections.abc import Iterator, Mapping
from contextlib import suppress

import numpy as np
import torch
from torch import Tensor

from solvent.ml.capture.validate.closeness import State
from solvent.ml.capture.validate.offloading import measure_spare_memory
from solvent.ml.training.large_arrays import RESIDENT_BYTES, GrowingArray, page_out

MAX_BYTES_IN_MEMORY = 128 * 2**20
"""The most that all states of a run take in memory. With Adam, each is three times as large as the trained weights."""
ALIGNMENT = 64


def keep_state(state: State, count: int) -> State:
    """Copy one of ``count`` states. The copy must not be written."""
    size = sum(tensor.nbytes for tensor in state.values())
    if count * size > MAX_BYTES_IN_MEMORY:
        with suppress(OSError):  # the disk is full, but memory may do
            # Other programs need the disk too, and so does the rest of the comparison.
            has_room = size <= shutil.disk_usage(tempfile.gettempdir()).free // 2
            if has_room or count * size > measure_spare_memory():
                return _StateOnDisk(state)
    return {name: _copy_plainly(tensor) for name, tensor in state.items()}


def _copy_plainly(tensor: Tensor) -> Tensor:
    """Return a contiguous copy that is no subclass, as a lazy weight is."""
    return torch.empty(tensor.shape, dtype=tensor.dtype, device="cpu").copy_(tensor.detach())


def _read_bytes(tensor: Tensor) -> np.ndarray:
    is_plain = type(tensor) is Tensor and tensor.is_contiguous()
    return (tensor.detach() if is_plain else _copy_plainly(tensor)).view(-1).view(torch.uint8).numpy()


class _StateOnDisk(Mapping[str, Tensor]):
    """A state in a mapped file, of which only the tensors that were last asked for are in memory. Mutable."""

    def __init__(self, state: State) -> None:
        spans = {}
        end = 0
        with GrowingArray(np.dtype(np.uint8)) as file:
            for name, tensor in state.items():
                padding = np.zeros(-tensor.nbytes % ALIGNMENT, np.uint8)
                file.append(_read_bytes(tensor))
                file.append(padding)
                spans[name] = slice(end, end + tensor.nbytes)
                end += tensor.nbytes + len(padding)
            self._content = file.whole()
        with warnings.catch_warnings(action="ignore"):  # PyTorch has no read-only tensors
            room = torch.from_numpy(self._content)
        self._tensors = {name: room[spans[name]].view(like.dtype).view(like.shape) for name, like in state.items()}
        self._resident_bytes = 0

    def __getitem__(self, name: str) -> Tensor:
        tensor = self._tensors[name]
        if self._resident_bytes > RESIDENT_BYTES:
            page_out(self._content)
            self._resident_bytes = 0
        self._resident_bytes += tensor.nbytes
        return tensor

    def __iter__(self) -> Iterator[str]:
        return iter(self._tensors)

    def __len__(self) -> int:
        return len(self._tensors)
