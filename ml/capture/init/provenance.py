"""Tensor provenance: records where each tensor's values come from while a task file builds its model.

A tensor can be redrawn if its last write was one random draw of all its elements. Anything else, such as a checkpoint
or an orthogonal matrix, must keep its values. So must a draw from which other weights were computed, such as the
vectors of a spectral norm: they would not match a new draw.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any
from weakref import WeakSet

import torch
from torch import Tensor
from torch.multiprocessing.reductions import StorageWeakRef
from torch.utils._python_dispatch import TorchDispatchMode

from solvent.ml.capture.init.distributions import Draw, Normal, Uniform


@dataclass(frozen=True, eq=False)
class Origin:
    """One write: a ``draw``, or anything else. Copies share it. ``made_of`` are the draws that it depends on."""

    draw: Draw | None = None
    made_of: frozenset[Origin] = frozenset()


_NOTED: dict[int, tuple[StorageWeakRef, Origin]] = {}
"""The last write to each storage, by address. Mutable: filled by `noting_origins`.

While a weak reference to a storage exists, no other storage gets its address.
"""
_ZEROED: WeakSet[Origin] = WeakSet()
"""Mutable: the origins that were partly zeroed later."""
MAX_NOTED = 20_000
"""The number of entries above which those of freed tensors are pruned."""


def origin_of(tensor: Tensor) -> Origin | None:
    """Return a tensor's recorded origin, or None."""
    origin = _NOTED.get(tensor.untyped_storage()._cdata) if tensor.layout == torch.strided else None
    return None if origin is None else origin[1]


def copy_origin(storage: torch.UntypedStorage, copy: torch.UntypedStorage) -> None:
    """Give the copy of a storage on another device the same origin, if one is recorded."""
    if storage._cdata in _NOTED:
        _, origin = _NOTED[storage._cdata]
        _NOTED[copy._cdata] = (StorageWeakRef(copy), origin)  # type: ignore[no-untyped-call]


def forget_origins() -> None:
    """Treat all tensors as built before any recording, as those of a script's model are."""
    _NOTED.clear()


def was_zeroed(origin: Origin) -> bool:
    """Return whether zeros among a draw's numbers may have been written, and not drawn."""
    return any(source in _ZEROED for source in (origin, *origin.made_of))


@contextmanager
def noting_origins() -> Iterator[None]:
    """Record the origin of every tensor in this block."""
    with _Noting():  # type: ignore[no-untyped-call]
        yield
    for place, (weak, origin) in list(_NOTED.items()):
        storage = torch.UntypedStorage._new_with_weak_ptr(weak.cdata) if origin.draw is not None else None
        if storage is not None and not storage.resizable():  # NumPy shares it, whose writes nobody sees
            _NOTED[place] = (weak, Origin(None, _draws_in([origin])))


COPIES = ("clone", "_to_copy")
OVERWRITES = ("copy_", "fill_", "zero_", "uniform_", "normal_")
"""Operations that write without reading what was there."""
SILENT_WRITES = {"native_batch_norm": (3, 4)}
"""Arguments that are written though the schema does not say so: running statistics."""


class _Noting(TorchDispatchMode):  # type: ignore[no-untyped-call]
    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        name = func._schema.name.removeprefix("aten::")
        kwargs = kwargs or {}
        operands = list(_tensors([*args, *kwargs.values()]))
        read = operands[1:] if name in OVERWRITES else operands
        known = [origin for origin in map(origin_of, read) if origin is not None]
        result = func(*args, **kwargs)
        written = list(find_written(func, args, kwargs)) if name != "set_" else []  # a tensor gets another storage
        origin = _find_origin(name, args, known)
        for tensor in written:
            before = origin_of(tensor)
            if _is_whole(tensor):
                _note(tensor, origin)
            elif not _writes_zeros(name, args):
                _note(tensor, Origin(None, _draws_in([*known, *([before] if before else [])])))
            elif before is not None:  # as into the padding row of an embedding, which `initial` sees to
                _ZEROED.add(before)
        if name == "set_" and origin_of(result) is None:  # as torch.load makes its tensors
            _note(result, Origin())
        if written or name == "set_":
            return result
        if name in COPIES and _is_whole(operands[0]) and operands[0].is_contiguous():
            if not known:
                return result  # nobody saw where the numbers come from; the copy's own will tell
            origin = known[0]
        places = {_place(tensor) for tensor in operands}
        for tensor in _tensors([result]):
            if _place(tensor) not in places:
                _note(tensor, origin)
        return result


def _tensors(values: Iterable[Any]) -> Iterator[Tensor]:
    for value in values:
        if isinstance(value, Tensor):
            yield value
        elif isinstance(value, list | tuple):
            yield from _tensors(value)


def _place(tensor: Tensor) -> int:
    return tensor.untyped_storage()._cdata if tensor.layout == torch.strided else 0


def _note(tensor: Tensor, origin: Origin) -> None:
    if tensor.layout != torch.strided:
        return
    if len(_NOTED) > MAX_NOTED:
        gone = [place for place, (storage, _) in _NOTED.items() if storage.expired()]  # type: ignore[no-untyped-call]
        for place in gone:
            del _NOTED[place]
    storage = tensor.untyped_storage()
    _NOTED[storage._cdata] = (StorageWeakRef(storage), origin)  # type: ignore[no-untyped-call]


def find_written(func: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Iterator[Tensor]:
    """Return the tensors that an operation writes to."""
    silent = SILENT_WRITES.get(func._schema.name.removeprefix("aten::"), ())
    yield from (args[place] for place in silent if isinstance(args[place], Tensor))
    if func._schema.is_mutable:
        for place, argument in enumerate(func._schema.arguments):
            if argument.alias_info is not None and argument.alias_info.is_write:
                yield from _tensors([args[place] if place < len(args) else kwargs.get(argument.name)])


def _is_whole(tensor: Tensor) -> bool:
    return tensor.layout == torch.strided and tensor.nbytes == tensor.untyped_storage().nbytes()


def _writes_zeros(name: str, args: Sequence[Any]) -> bool:
    return name == "zero_" or (name == "fill_" and not isinstance(args[1], Tensor) and args[1] == 0)


def _draws_in(origins: Iterable[Origin]) -> frozenset[Origin]:
    draws = frozenset[Origin]()
    for origin in origins:
        draws |= origin.made_of if origin.draw is None else origin.made_of | {origin}
    return draws


def _find_origin(name: str, args: Sequence[Any], known: Sequence[Origin]) -> Origin:
    """Return the origin of an operation's result, given the ``known`` origins of its inputs."""
    numbers = [float(number) for number in args[1:3] if isinstance(number, int | float)]
    match name:
        case "uniform_":
            low, high = (*numbers, *(0.0, 1.0)[len(numbers) :])
            return Origin(Uniform(low, high))
        case "normal_":
            mean, deviation = (*numbers, *(0.0, 1.0)[len(numbers) :])
            return Origin(Normal(mean, deviation))
        case "randn" | "randn_like":
            return Origin(Normal(0.0, 1.0))
        case "rand" | "rand_like":
            return Origin(Uniform(0.0, 1.0))
        case "mul" | "mul_" | "div" | "div_" if len(known) == 1 and known[0].draw is not None:
            factor = _factor(args[1])
            if factor > 0:
                scaled = known[0].draw.scaled(1 / factor if name.startswith("div") else factor)
                return Origin(scaled, _draws_in(known))
    return Origin(None, _draws_in(known))


def _factor(argument: Any) -> float:
    """Return the scalar that a tensor is multiplied by; 0 if the factor is not a single number."""
    if isinstance(argument, Tensor):
        return float(argument) if argument.numel() == 1 else 0.0
    return float(argument)
