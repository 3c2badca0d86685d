"""Lazy weights: tensors that act as float32, but stay as they are stored until something writes to them.

The capture treats every model as float32. A `LazyWeight` does that without a float32 copy of a half-precision model:
each operator that reads one widens it, and drops the result. Views and clones share the stored numbers, so autograd
saves those, and restoring a model after a trial costs nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.utils._pytree import tree_leaves, tree_map_only

from solvent.ml.capture.init.provenance import find_written

SUFFIXES = {torch.bfloat16: "bf16", torch.float16: "f16"}
"""The half-precision dtypes, and their names in a training state."""
ROUNDING = 2.0**-23
aten = torch.ops.aten


@dataclass(eq=False)
class LazyStorage:
    """The flat storage of a lazy weight and its views. Mutable."""

    values: Tensor
    is_stored: bool = True
    """Whether ``values`` are still those of the user's model, which are never written."""
    is_known: bool = True
    """False for the zeros that stand for a tensor on the meta device."""
    roundings: int = 0
    """Rounding errors by which reads of stored values are perturbed, for the comparison with PyTorch."""

    def make_writable(self) -> None:
        """Replace stored values by a float32 copy."""
        if self.is_stored:
            self.values = self.values.to(torch.float32, copy=True)
            self.is_stored = False


class LazyWeight(Tensor):
    """A float32 tensor with the shape and strides of ``view``, over ``numbers`` from ``offset`` on. Mutable."""

    numbers: LazyStorage
    __torch_function__ = torch._C._disabled_torch_function_impl  # type: ignore[assignment]

    @staticmethod
    def __new__(cls, numbers: LazyStorage, view: Tensor, offset: int) -> LazyWeight:
        dtype = torch.float32 if view.dtype in SUFFIXES else view.dtype
        weight: LazyWeight = Tensor._make_wrapper_subclass(
            cls, view.shape, view.stride(), offset, dtype=dtype, device=view.device
        )
        weight.numbers = numbers
        return weight

    @classmethod
    def of(cls, tensor: Tensor, is_stored: bool = True, is_known: bool = True) -> LazyWeight:
        """Wrap a tensor without copying it."""
        tensor = tensor.detach()
        flat = tensor.as_strided((tensor.untyped_storage().nbytes() // tensor.element_size(),), (1,), 0)
        span = 1 + sum((size - 1) * stride for size, stride in zip(tensor.shape, tensor.stride(), strict=True))
        own = flat[tensor.storage_offset() :][: span if tensor.numel() else 0]  # a checkpoint may have one storage
        return cls(LazyStorage(own, is_stored, is_known), tensor, 0)

    @property
    def stored(self) -> Tensor:
        """The values as they are kept, without a copy."""
        values = self.numbers.values
        return values.as_strided(self.shape, self.stride(), values.storage_offset() + self.storage_offset())

    @property
    def is_whole(self) -> bool:
        """Whether it shows all of its stored values, in order."""
        return self.numbers.is_stored and self.is_contiguous() and self.numel() == len(self.numbers.values)

    def read(self) -> Tensor:
        """Return the values as a plain tensor, which must not be written unless the numbers are writable."""
        values = self.stored.to(self.dtype)
        numbers = self.numbers
        if not (numbers.is_stored and numbers.roundings):
            return values
        noise = torch.rand(self.shape[-1:], generator=torch.Generator().manual_seed(self.numel()))
        return values * (1 + (2 * noise - 1) * (ROUNDING * numbers.roundings))

    @classmethod
    def __torch_dispatch__(cls, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:  # type: ignore[override]
        kwargs = kwargs or {}
        if args and isinstance(args[0], cls) and (shared := args[0]._share(func, args[1:], kwargs)) is not None:
            return shared
        written = [tensor for tensor in find_written(func, args, kwargs) if isinstance(tensor, cls)]
        if written and torch.Tag.inplace_view in func.tags:
            raise NotImplementedError(f"{func} changes the shape of a loaded weight in place; assign to .data instead")
        weights_and_lists = [argument for argument in args if isinstance(argument, (cls, list, tuple))]
        has_one_weight = len(weights_and_lists) == 1 and isinstance(weights_and_lists[0], cls)
        if has_one_weight and not written and not kwargs:
            # As in a frozen layer's matmul, which may take less time than the general case below.
            return func(*(argument.read() if isinstance(argument, cls) else argument for argument in args))
        for tensor in written:
            tensor.numbers.make_writable()
        plain = {id(tensor): tensor.read() for tensor in tree_leaves((args, kwargs)) if isinstance(tensor, cls)}
        args, kwargs = tree_map_only(cls, lambda tensor: plain[id(tensor)], (args, kwargs))
        returned = {id(plain[id(tensor)]): tensor for tensor in written}
        return tree_map_only(Tensor, lambda tensor: returned.get(id(tensor), tensor), func(*args, **kwargs))

    def _share(self, func: Any, others: Any, kwargs: Any) -> Any:
        """Return the result of an operator that needs no widened copy; None for any other."""
        numbers = self.numbers
        stored = self.stored
        if func.is_view and func is not aten.view.dtype:
            views = func(stored, *others, **kwargs)
            is_single = isinstance(views, Tensor)
            if all(torch._C._is_alias_of(view, stored) for view in ([views] if is_single else views)):  # type: ignore[attr-defined]
                return self._view_as(views) if is_single else type(views)(map(self._view_as, views))
        if (
            func is aten.clone.default
            and self.is_whole
            and kwargs.get("memory_format") in (None, torch.preserve_format)
        ):
            return LazyWeight.of(stored, is_known=numbers.is_known)
        if func is aten.copy_.default and isinstance(source := others[0], LazyWeight) and source.is_whole:
            is_all = self.is_contiguous() and self.numel() == len(numbers.values)
            if is_all and (self.shape, self.dtype, self.device) == (source.shape, source.dtype, source.device):
                vars(numbers).update(vars(source.numbers))
                return self
        if func is aten.embedding.default and not numbers.roundings:
            return func(stored, *others, **kwargs).to(self.dtype)
        return None

    def _view_as(self, view: Tensor) -> LazyWeight:
        return LazyWeight(self.numbers, view, int(view.storage_offset() - self.numbers.values.storage_offset()))

    # -- What PyTorch does without an operator

    @property
    def data(self) -> Tensor:
        return self.detach()

    @data.setter
    def data(self, new: Tensor) -> None:
        lazy = new if isinstance(new, LazyWeight) else LazyWeight.of(new, is_stored=False)
        with torch._C.DisableTorchFunction():
            torch._C.TensorBase.data.__set__(self, lazy)  # type: ignore[attr-defined]
        self.numbers = lazy.numbers

    def as_plain(self) -> Tensor:
        """Return a plain float32 tensor that shares its memory from now on."""
        self.numbers.make_writable()
        return self.stored

    def numpy(self, *, force: bool = False) -> np.ndarray:
        return self.as_plain().numpy(force=force)

    def data_ptr(self) -> int:
        return self.as_plain().data_ptr()

    def tolist(self) -> Any:
        return self.read().tolist()

    def __repr__(self, **_: Any) -> str:  # type: ignore[override]
        return repr(self.read())

    def __deepcopy__(self, memo: dict[int, Any]) -> Tensor:
        return self._in_role(self.detach().clone())

    def __reduce_ex__(self, protocol: Any) -> Any:
        return self._in_role(self.read().clone()).__reduce_ex__(protocol)  # type: ignore[no-untyped-call]

    def _in_role(self, values: Tensor) -> Tensor:
        return nn.Parameter(values, self.requires_grad) if isinstance(self, nn.Parameter) else values


def find_stored(tensor: Tensor) -> Tensor | None:
    """Return the values of a lazy weight that nothing has written, as they are stored; None for any other tensor."""
    return tensor.stored if isinstance(tensor, LazyWeight) and tensor.numbers.is_stored else None


def is_unknown(tensor: Tensor) -> bool:
    """Return whether a tensor stands for one on the meta device."""
    return isinstance(tensor, LazyWeight) and not tensor.numbers.is_known


def as_state_array(stored: Tensor) -> np.ndarray:
    """Return stored values as a training state has them, read-only, and without a copy if they are contiguous."""
    values = stored.contiguous()
    array = (values.view(-1).view(torch.uint8).view(*values.shape, 2) if values.dtype in SUFFIXES else values).numpy()
    array.flags.writeable = False
    return array


def perturb_reads(tensors: Iterable[Tensor], roundings: int) -> list[Tensor]:
    """Perturb the frozen lazy weights among some tensors whenever they are read. Return the other tensors."""
    others = []
    for tensor in tensors:
        if isinstance(tensor, LazyWeight) and tensor.numbers.is_stored and not tensor.requires_grad:
            tensor.numbers.roundings = roundings
        else:
            others.append(tensor)
    return others
