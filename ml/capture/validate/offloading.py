"""Offloading of activations to a temporary file, so that the user's own batches fit in memory beside a large model."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import Any

import torch
from torch import Tensor
from torch.utils._python_dispatch import TorchDispatchMode

from solvent.machine.resources import available_memory
from solvent.ml.capture.host.allocator import release_memory
from solvent.ml.exact.spare_memory import SHARE, compute_spare_memory

MAX_KEPT_BYTES = 32 * 2**20
"""The bytes of a forward pass's saved tensors that stay in memory, at least."""
KEPT_PER_TRAINED_BYTE = 2
"""More stay if many weights are trained: the program's side will need that memory for their copies and gradients."""
MIN_MOVED_BYTES = 2**16
"""The bytes from which a tensor is worth moving."""
RELEASED_EVERY = 128 * 2**20
"""The bytes that are moved between two calls of `release_memory`."""
LARGEST_ACTIVATION = 256 * 2**20
"""The most bytes of a matmul's result, usually the logits, of which a loss holds four copies at once."""
MATMULS = (torch.ops.aten.mm.default, torch.ops.aten.addmm.default, torch.ops.aten.bmm.default)


def measure_spare_memory() -> int:
    """Return the bytes of activations that the comparison may keep. The user's setting can only lower them."""
    available = available_memory()
    return min(compute_spare_memory(available), int(SHARE * available))


class TooLarge(Exception):
    """An activation would not fit in memory, and so was not computed."""

    def __init__(self, size: int) -> None:
        super().__init__(f"one of its activations takes {size / 1e6:,.0f} MB")


class _Bounded(TorchDispatchMode):  # type: ignore[no-untyped-call]
    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if func in MATMULS and (size := 4 * args[-2].shape[:-1].numel() * args[-1].shape[-1]) > LARGEST_ACTIVATION:
            raise TooLarge(size)
        return func(*args, **(kwargs or {}))


class Offloader:
    """Mutable; a context manager. Each `saving` block reuses the file, so a backward pass must follow it."""

    def __init__(self, weights: Iterable[Tensor], is_large: bool) -> None:
        self._is_large = is_large  # hooks rule out `torch.func`, so small models go without
        dense = [weight for weight in weights if weight.layout == torch.strided]
        self._weights = {weight.untyped_storage()._cdata for weight in dense}
        trained_bytes = sum(weight.nbytes for weight in dense if weight.requires_grad)
        self._max_kept = max(MAX_KEPT_BYTES, KEPT_PER_TRAINED_BYTE * trained_bytes, measure_spare_memory())
        self._file = tempfile.TemporaryFile(prefix="solvent-")  # noqa: SIM115 - __exit__ closes it
        self._kept = self._end = 0

    def __enter__(self) -> Offloader:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    @contextmanager
    def saving(self) -> Iterator[None]:
        """Move what autograd saves in this block to the file, except what may stay in memory. Raises `TooLarge`."""
        self._kept = self._end = 0
        hooks = torch.autograd.graph.saved_tensors_hooks(self._pack, lambda read: read())
        with hooks if self._is_large else nullcontext(), _Bounded():  # type: ignore[no-untyped-call]
            yield

    def _pack(self, tensor: Tensor) -> Callable[[], Tensor]:
        tensor = tensor.detach()
        is_plain = type(tensor) is Tensor and tensor.layout == torch.strided and tensor.dtype == torch.float32
        if is_plain and tensor.nbytes >= MIN_MOVED_BYTES and tensor.untyped_storage()._cdata not in self._weights:
            self._kept += tensor.nbytes
            if self._kept > self._max_kept:
                start = self._file.seek(self._end)
                self._end += self._file.write(tensor.contiguous().numpy().data)
                if self._end // RELEASED_EVERY > start // RELEASED_EVERY:
                    release_memory()
                return partial(self._read, start, tensor.shape)
        return lambda: tensor

    def _read(self, start: int, shape: torch.Size) -> Tensor:
        tensor = torch.empty(shape, dtype=torch.float32)
        self._file.seek(start)
        self._file.readinto(tensor.numpy().data)
        return tensor
