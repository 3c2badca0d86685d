"""Tracing of side effects in training loops: ``item()`` for logs, writes to ``.data``, and operators on lists."""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode

from solvent.ml.capture.graph.builder import Refused
from solvent.ml.capture.init.initializers import MAX_EMBEDDED

ASSIGNED_AFTER_USE = (
    "the model assigns to `.data` of a tensor whose old value the backward pass needs; assign before the tensor is "
    "used, or compute with its clone()"
)
UNREAD_BITS = 0x7FFD_5A5A_0000_0000
UNREAD_NAN: float = struct.unpack("d", struct.pack("Q", UNREAD_BITS))[0]
"""The NaN that stands for a value which nobody has. Arithmetic and float32 keep its payload, so `is_unread` can tell it
from the NaN of a training that has diverged."""


def is_unread(value: Any) -> bool:
    """Return whether a value is `UNREAD_NAN`, with either sign."""
    if not isinstance(value, float | np.floating):
        return False
    bits: int = struct.unpack("Q", struct.pack("d", value))[0]
    return bits % 2**63 == UNREAD_BITS


class UnreadItem(float):
    """The result of ``item()`` during tracing, which prints as nan.

    Arithmetic on it is applied to its tensor. Branching on it is data-dependent.
    """

    tensor: Tensor

    def __new__(cls, tensor: Tensor) -> UnreadItem:
        number = super().__new__(cls, UNREAD_NAN)
        number.tensor = tensor
        return number

    def __bool__(self) -> bool:
        return bool(self.tensor)

    def __hash__(self) -> int:
        return id(self)


def _calculating(name: str) -> Callable[..., Any]:
    """Make a Python operator that applies to the underlying tensor."""

    def calculate(number: UnreadItem, *others: Any) -> Any:
        result = getattr(number.tensor, name)(*map(as_traced, others))
        return result if any(isinstance(other, Tensor) for other in others) else UnreadItem(result)

    return calculate


def as_traced(value: Any, outside: Mapping[int, Tensor] | None = None) -> Any:
    if isinstance(value, UnreadItem):
        return value.tensor
    if outside and isinstance(value, Tensor):
        return outside.get(id(value), value)
    if outside and isinstance(value, tuple | list) and type(value) in (tuple, list):
        return type(value)(as_traced(item, outside) for item in value)
    return value


for _name in (
    "add",
    "radd",
    "sub",
    "rsub",
    "mul",
    "rmul",
    "truediv",
    "rtruediv",
    "pow",
    "neg",
    "abs",
    "lt",
    "le",
    "gt",
    "ge",
    "eq",
    "ne",
):
    setattr(UnreadItem, f"__{_name}__", _calculating(f"__{_name}__"))


class OutsideTensorFinder(TorchFunctionMode):
    """Finds large tensors that a step reads from outside its models and data, such as a noise schedule. Mutable."""

    def __init__(self, known: Iterable[Tensor]) -> None:
        super().__init__()
        self.known = {tensor.untyped_storage()._cdata for tensor in known}
        self.found: list[Tensor] = []

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        for tensor in _tensors(args):
            if tensor.untyped_storage()._cdata not in self.known:
                self._note(tensor)
        result = func(*args, **(kwargs or {}))
        self.known.update(tensor.untyped_storage()._cdata for tensor in _tensors([result]))
        return result

    def _note(self, tensor: Tensor) -> None:
        self.known.add(tensor.untyped_storage()._cdata)
        if tensor.numel() > MAX_EMBEDDED and not tensor.requires_grad:
            self.found.append(tensor)


def _tensors(values: Iterable[Any]) -> Iterator[Tensor]:
    for value in values:
        if isinstance(value, Tensor) and value.layout == torch.strided:
            yield value
        elif isinstance(value, list | tuple):
            yield from _tensors(value)


class TraceableAssignments(TorchFunctionMode):
    """Turns ``tensor.data = value``, which no trace records, into a write. Mutable."""

    def __init__(self) -> None:
        super().__init__()
        self.has_written = False
        self.owners: dict[int, tuple[Tensor, Tensor]] = {}
        """By identity, each result of ``tensor.data`` with its tensor."""

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if func == Tensor.data.__set__:  # type: ignore[attr-defined]
            tensor, value = args
            _, owner = self.owners.get(id(value), (value, value))
            if owner is not tensor:  # or it is a cast that has nothing to do
                self.has_written = True
                return _assign(tensor, value)
        result = func(*args, **(kwargs or {}))
        if func == Tensor.data.__get__:  # type: ignore[attr-defined]
            self.owners[id(result)] = result, args[0]
        return result

    @contextmanager
    def explaining_backward(self) -> Iterator[None]:
        """Raise `Refused` if a backward pass in this block misses a value that an assignment may have overwritten."""
        try:
            yield
        except RuntimeError as error:
            if self.has_written and "modified by an inplace operation" in str(error):
                raise Refused(ASSIGNED_AFTER_USE) from error
            raise


def _assign(tensor: Tensor, value: Tensor) -> None:
    with torch.no_grad():
        tensor.detach().copy_(value)


class TraceableSideEffects(TorchFunctionMode):
    """Makes these side effects traceable. ``outside`` maps outside tensors, by identity, to traced ones."""

    def __init__(self, outside: Mapping[int, Tensor]) -> None:
        super().__init__()
        self.outside = outside

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if func == Tensor.data.__get__:  # type: ignore[attr-defined]
            return args[0].detach()
        if func == Tensor.data.__set__:  # type: ignore[attr-defined]
            return _assign(*args)
        if func is Tensor.item:
            return UnreadItem(args[0].detach())
        name = getattr(func, "__name__", "")
        if name.startswith("_foreach_"):
            single_op = getattr(Tensor, name.removeprefix("_foreach_"))
            count = len(args[0])
            rows = zip(
                *(argument if isinstance(argument, tuple | list) else [argument] * count for argument in args),
                strict=True,
            )
            return [single_op(*row, **(kwargs or {})) for row in rows]
        return func(*(as_traced(argument, self.outside) for argument in args), **(kwargs or {}))
