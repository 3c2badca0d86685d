"""Tracing of boolean indexing, such as ``x[mask]`` and ``torch.where(mask)``, which returns a `Selection`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode, _get_current_function_mode_stack

from solvent.ml.capture.data_dependent.selections import (
    ELEMENTWISE,
    INSTEAD,
    Selection,
    apply_to_rows,
    broadcast_mask,
    first_for_others,
    refuse,
)
from solvent.ml.capture.graph.builder import Refused
from solvent.ml.capture.user_step.side_effects import as_traced

Index = tuple[Any, ...]


class Selecting(TorchFunctionMode):
    """Creates selections, and applies the supported operations to them. Mutable.

    ``origins`` records how each mask was computed, so that ``chosen == 3`` is the same mask everywhere. ``asked`` has
    the masks that a condition asserts to be non-empty, and ``emptied`` those that are forced empty. ``uses`` has the
    rows that each parameter is applied to, or none if it is also used elsewhere.
    """

    def __init__(self) -> None:
        super().__init__()
        self.origins: dict[int, tuple[Tensor, Any]] = {}
        self.uses: dict[int, tuple[Tensor, list[Selection | None]]] = {}
        self.asked: list[Any] = []
        self.emptied: list[Any] = []

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = {name: as_traced(argument) for name, argument in (kwargs or {}).items()}
        args = tuple(map(as_traced, args))
        name = getattr(func, "__name__", "").strip("_")
        if name in ("getitem", "setitem"):
            index = args[1] if isinstance(args[1], tuple) else (args[1],)
            if isinstance(args[0], Selection) or any(isinstance(item, Selection) or is_mask(item) for item in index):
                return (self._read if name == "getitem" else self._write)(args[0], index, *args[2:])
        if name in ("where", "nonzero", "argwhere") and len(args) == 1 and isinstance(args[0], Tensor):
            indices = self._nonzero(args[0])
            is_tuple = name == "where" or kwargs.get("as_tuple", False)
            return indices if is_tuple else indices[0].like(torch.stack([selection.rows for selection in indices], 1))
        if name == "masked_select":
            return self._read(*_both_expanded(*args[:2]))
        operands = [argument for argument in _flat((*args, *kwargs.values())) if isinstance(argument, Tensor)]
        selections = [operand for operand in operands if isinstance(operand, Selection)]
        if selections:
            if any(selection.key != selections[0].key for selection in selections):
                raise Refused(
                    f"cannot combine rows selected by two masks, whose counts may differ; use one mask, or {INSTEAD}"
                )
            self._note_use(operands, selections[0])
            return apply_to_rows(selections[0], func, name, args, kwargs)
        result = func(*args, **kwargs)
        if torch.is_grad_enabled() and isinstance(result, Tensor) and result.grad_fn is not None:
            self._note_use(operands, None)
        if name in ELEMENTWISE or name in ("getitem", "sort"):
            origin = (name, *map(self.key_of, args), *map(self.key_of, kwargs.values()))
            for position, output in enumerate(result if isinstance(result, tuple) else (result,)):
                self.origins[id(output)] = output, (position, *origin)
        return result

    def key_of(self, value: Any) -> Any:
        """Return a key that all tensors with the same values share."""
        if isinstance(value, Tensor):
            if id(value) not in self.origins:
                self.origins[id(value)] = value, ("tensor", id(value))
            return (*self.origins[id(value)][1], value._version)
        return tuple(map(self.key_of, value)) if isinstance(value, tuple | list) else value

    def assume(self, mask: Tensor, is_emptied: bool = False) -> None:
        """Assume that a mask is non-empty, as a condition asserts, or force it empty although the condition holds."""
        key = mask.key if isinstance(mask, Selection) else self.key_of(mask)
        self.asked.append(key)
        if isinstance(mask, Selection):
            mask.is_asked = True
        if is_emptied:
            self.emptied.append(key)

    def _note_use(self, operands: list[Tensor], rows: Selection | None) -> None:
        if torch.is_grad_enabled():
            for operand in operands:
                if operand.requires_grad and operand.grad_fn is None:
                    self.uses.setdefault(id(operand), (operand, []))[1].append(rows)

    def use_of(self, parameter: Tensor) -> Tensor | None:
        """Return whether conditions let a parameter be used; None if it is used unconditionally."""
        _, uses = self.uses.get(id(parameter), (parameter, []))
        masks = [use.mask.any() for use in uses if use is not None and use.is_asked]
        return torch.stack(masks).any() if masks and len(masks) == len(uses) else None

    def _read(self, source: Tensor, index: Index) -> Any:
        """x[mask], x[mask, 0], x[indices], x[indices, :, 3]."""
        first, *rest = index
        if isinstance(source, Selection):
            if first is not Ellipsis and not (isinstance(first, slice) and first == slice(None)):
                raise refuse("indexing the rows")
            return source.like(source.rows[index])
        if is_mask(first) and not any(isinstance(item, Tensor) for item in rest):
            rows = source.flatten(0, first.dim() - 1)
            return self._select(first, rows[(slice(None), *rest)] if rest else rows)
        if first is None and len(rest) == 1:  # x[None, indices], of which reshape makes rows again
            return self._read(source, tuple(rest))
        indices = self._masks_to_indices(index)
        selection = next(item for item in indices if isinstance(item, Selection))
        if indices[0] is not selection:
            raise refuse("indexing a later dimension with the indices")
        return selection.like(source[tuple(other.rows if isinstance(other, Selection) else other for other in indices)])

    def _select(self, mask: Tensor, rows: Tensor) -> Selection:
        """Those of the rows, one for each element of the mask, that it selects."""
        key = self.key_of(mask)
        flat = (self._effective(mask) != 0).flatten()
        return Selection.of(first_for_others(rows, flat), flat, key, key in self.asked)

    def _effective(self, mask: Tensor) -> Tensor:
        return torch.zeros_like(mask) if self.key_of(mask) in self.emptied else mask

    def _write(self, target: Tensor, index: Index, value: Any) -> None:
        """Assign through the index forms that `_read` supports."""
        first, *rest = index
        if isinstance(target, Selection):
            raise refuse("assigning to a part")
        if is_mask(first) and not any(isinstance(item, Tensor) for item in rest):
            region = target[(*(slice(None),) * first.dim(), *rest)]
            region.copy_(
                torch.where(broadcast_mask(self._effective(first), region), self._rows(value, first, region), region)
            )
            return
        indices = self._masks_to_indices(index)
        selection = next(item for item in indices if isinstance(item, Selection))
        plain = tuple(other.rows if isinstance(other, Selection) else other for other in indices)
        new = value.rows if isinstance(value, Selection) else torch.as_tensor(value, dtype=target.dtype)
        new = new.expand_as(target[plain])
        count = broadcast_mask(selection.mask, new)
        hit = torch.zeros_like(target).index_put(plain, count.expand_as(new).to(target.dtype), accumulate=True)
        summed = torch.zeros_like(target).index_put(plain, torch.where(count, new, 0), accumulate=True)
        target.copy_(torch.where(hit != 0, summed, target))

    def _rows(self, value: Any, mask: Tensor, region: Tensor) -> Any:
        """Broadcast the assigned value to the target's shape."""
        if isinstance(value, Selection):
            if value.key != self.key_of(mask):
                raise Refused(
                    f"cannot assign rows selected by another mask, whose count may differ; use one mask, or {INSTEAD}"
                )
            return value.rows.reshape(region.shape)
        if isinstance(value, Tensor) and value.dim() > region.dim() - mask.dim() and value.shape[0] != 1:
            raise Refused(f"cannot assign a fixed number of rows to a masked selection; {INSTEAD}")
        return value

    def _masks_to_indices(self, index: Index) -> Index:
        """Replace the masks in an index by their coordinates."""
        return tuple(position for item in index for position in (self._nonzero(item) if is_mask(item) else (item,)))

    def _nonzero(self, mask: Tensor) -> tuple[Selection, ...]:
        """Return the coordinates of what a mask selects."""
        indices = torch.arange(mask.numel(), device=mask.device)
        axis_indices = []
        for size in reversed(mask.shape):
            axis_indices.append(self._select(mask, indices % size))
            indices = indices // size
        return tuple(reversed(axis_indices))


def find_use(parameter: Tensor) -> Tensor | None:
    """Return `Selecting.use_of` of a parameter while a model is traced."""
    modes = [mode for mode in _get_current_function_mode_stack() if isinstance(mode, Selecting)]  # type: ignore[no-untyped-call]
    return modes[-1].use_of(parameter) if modes else None


def is_mask(value: Any) -> bool:
    """Return whether a value is a boolean mask."""
    return (
        isinstance(value, Tensor) and value.dtype == torch.bool and value.dim() > 0 and not isinstance(value, Selection)
    )


def _both_expanded(source: Tensor, mask: Tensor) -> tuple[Tensor, Index]:
    source, mask = torch.broadcast_tensors(source, mask)  # type: ignore[no-untyped-call]
    return source, (mask,)


def _flat(values: Iterable[Any]) -> Iterable[Any]:
    for value in values:
        yield from _flat(value) if isinstance(value, tuple | list) else (value,)
