"""A digest of what a user's model and loss compute: the operators that PyTorch runs in a forward and backward pass.

It covers everything that the code reaches (globals, closures, libraries), and does not depend on Solvent's compiler.
Weights and samples enter by name, and any other tensor by its values.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.multiprocessing.reductions import StorageWeakRef
from torch.utils._python_dispatch import TorchDispatchMode

from solvent.ml.capture.init.lazy_weights import (
    LazyWeight,
)
from solvent.ml.capture.user_step.eager import Batch, Training, as_tensors, restoring_state
from solvent.ml.capture.user_step.modes import training_mode

PLAIN = (bool, int, float, complex, str, type(None), torch.dtype, torch.device, torch.layout, torch.memory_format)
"""Arguments that their ``repr`` describes."""
COMPARED_BYTES = 2**18
"""The bytes that are compared at once. NumPy allocates as many for its result."""


class _Incomplete(Exception):
    """One batch does not show all that the code may do."""


def digest_operations(training: Training, batch: Batch) -> str:
    """Return the digest; empty where a branch or a shape depends on numbers, or the optimizer has hooks. The objects
    stay as they are."""
    if any(hooks for pair in training.hooks for hooks in pair):
        return ""
    batch_tensors = as_tensors(batch)
    with restoring_state(training), training_mode(training.model), torch.enable_grad():
        try:
            log = _Log({**training.tensors, **{f"field {name}": tensor for name, tensor in batch_tensors.items()}})
            with log:
                loss = training.objective.compute(training.model, batch_tensors)
                loss.backward()  # type: ignore[no-untyped-call]
            log.add([loss, *([tensor, tensor.grad] for tensor in training.tensors.values())])
        except Exception:  # whatever the user's code makes of `_Incomplete`, or raises with real numbers only
            return ""
    return log.digest.hexdigest() if log.is_complete else ""


class _Log(TorchDispatchMode):
    """Mutable: hashes every operator with its arguments. A tensor is a place in a named storage."""

    def __init__(self, known: Mapping[str, Tensor]) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self.digest = hashlib.blake2b(digest_size=32)
        self.is_complete = True
        self._names = {_storage_of(tensor): name for name, tensor in known.items()}

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if func.namespace == "profiler":
            return func(*args, **kwargs)
        if _reads_numbers(func, args):
            self.is_complete = False
            raise _Incomplete
        self.add([str(func), args, sorted(kwargs.items())])
        result = func(*args, **kwargs)
        for output in result if isinstance(result, tuple | list) else (result,):
            if isinstance(output, Tensor):
                self._names.setdefault(_storage_of(output), f"#{len(self._names)}")
        return result

    def add(self, value: Any) -> None:
        self.digest.update(repr(self._describe(value)).encode())

    def _describe(self, value: Any) -> Any:
        if isinstance(value, tuple | list):
            return [self._describe(item) for item in value]
        if isinstance(value, Tensor):
            name = self._names.get(_storage_of(value)) or hashlib.blake2b(bytes_of(value)).hexdigest()
            return name, value.dtype, value.storage_offset(), tuple(value.shape), value.stride()
        self.is_complete &= isinstance(value, PLAIN)
        return value


def bytes_of(tensor: Tensor) -> memoryview:
    """A tensor's numbers, in C order."""
    flat = tensor.detach().cpu().contiguous().view(-1)
    if flat.numel() <= 1:  # which counts as contiguous with any stride
        flat = flat.clone(memory_format=torch.contiguous_format)
    return flat.view(torch.uint8).numpy().data


def have_same_bytes(first: memoryview, second: memoryview) -> bool:
    """Compare two flat views of bytes. Their own ``==`` is several times slower."""
    pieces = (slice(start, start + COMPARED_BYTES) for start in range(0, len(first), COMPARED_BYTES))
    return len(first) == len(second) and all(np.array_equal(first[piece], second[piece]) for piece in pieces)


def _storage_of(tensor: Tensor) -> object:
    """Return a reference to a tensor's storage, which keeps its address from being reused."""
    if isinstance(tensor, LazyWeight):
        return tensor.numbers
    return StorageWeakRef(tensor.untyped_storage())  # type: ignore[no-untyped-call]


def _reads_numbers(func: Any, args: Any) -> bool:
    """Return whether an operator hands numbers to Python, or makes a shape of them."""
    if func is torch.ops.aten.index.Tensor:
        return any(index is not None and index.dtype in (torch.bool, torch.uint8) for index in args[1])
    return torch.Tag.data_dependent_output in func.tags or torch.Tag.dynamic_output_shape in func.tags
