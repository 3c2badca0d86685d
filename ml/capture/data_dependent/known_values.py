"""Tracing of code that computes shapes from a tensor whose values are known, such as the size of every image.

Such a tensor, and all that is computed only from known tensors, is traced as usual, and also computed. Where Python
reads a value, or a value decides a shape, it gets the computed one.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import _disable_current_modes
from torch.utils._pytree import tree_leaves, tree_map_only

from solvent.ml.capture.data_dependent.masks import is_mask

SOURCES = frozenset({"tensor", "as_tensor", "arange", "linspace", "zeros", "ones", "full"})
"""The functions that make a known tensor from numbers."""
READS = frozenset({"item", "tolist", "__bool__", "__int__", "__float__", "__index__"})
"""The methods that give Python a tensor's values. ``int()`` and its like without underscores give a tensor."""
TAKE_SIZES = SOURCES | {"view", "reshape", "expand", "repeat", "split", "narrow", "pad", "new_zeros", "interpolate"}
"""The functions that read an integer tensor without dimensions as a number."""
WRITING_OPERATORS = frozenset({"setitem", "iadd", "isub", "imul", "itruediv", "ifloordiv", "imod", "iand", "ior"})


@contextmanager
def computing_really() -> Iterator[None]:
    """Compute with real tensors in this block, unseen by a running trace."""
    with torch._C.DisableTorchFunction(), _disable_current_modes(), torch.no_grad():
        yield


def _as_constant(values: Tensor) -> Tensor:
    """Return real values as a constant of the running trace."""
    with computing_really():
        numbers = values.tolist()
        dtype = values.dtype
    return torch.tensor(numbers, dtype=dtype)


class KnownValues(TorchFunctionMode):
    """Tracks the values of the tensors that are registered with `know`. Mutable."""

    def __init__(self) -> None:
        super().__init__()
        self._known: dict[int, tuple[Tensor, Tensor]] = {}
        """By identity, each traced tensor with its values."""

    def know(self, traced: Tensor, values: Tensor) -> None:
        """Note the real ``values`` of a traced tensor."""
        self._known[id(traced)] = traced, values

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        full_name = getattr(func, "__name__", "")
        name = full_name.strip("_")
        if full_name in READS and self._is_known(args[0]):
            with computing_really():
                return func(self._get_values(args[0]))
        if name in TAKE_SIZES:
            first = 0 if name in SOURCES else 1  # a method's own tensor stays one
            sizes, kwargs = tree_map_only(Tensor, self._as_size, (args[first:], kwargs))
            args = (*args[:first], *sizes)
        result = self._trace(name, func, args, kwargs)
        operands = [leaf for leaf in tree_leaves((args, kwargs)) if isinstance(leaf, Tensor)]
        is_write = name in WRITING_OPERATORS or full_name == f"{name}_"
        if all(map(self._is_known, operands)) and (operands or name in SOURCES):
            is_computed = self._compute(func, args, kwargs, result)
        else:
            is_computed = False
        if is_write and not is_computed and operands:
            self._invalidate(operands[0])
        return result

    def _is_known(self, value: Any) -> bool:
        return id(value) in self._known

    def _get_values(self, traced: Tensor) -> Tensor:
        return self._known[id(traced)][1]

    def _as_size(self, tensor: Tensor) -> Any:
        if not self._is_known(tensor) or tensor.dim() or tensor.is_floating_point():
            return tensor
        with computing_really():
            return self._get_values(tensor).item()

    def _trace(self, name: str, func: Any, args: Any, kwargs: Any) -> Any:
        """Call a function, or in its place one that a program can compute exactly and with static shapes."""
        decides_shape = len(args) > 1 and self._is_known(args[1])
        is_selection = decides_shape and name == "getitem" and is_mask(args[1])
        if is_selection:
            with computing_really():
                selects_all = bool(self._get_values(args[1]).all())
            if selects_all:
                return args[0].flatten(0, args[1].dim() - 1).clone()
        if (is_selection or name == "unique_consecutive") and self._is_known(args[0]):
            with computing_really():
                values = func(*tree_map_only(Tensor, self._get_values, args), **kwargs)
            return tree_map_only(Tensor, _as_constant, values)
        if decides_shape and name == "repeat_interleave" and args[1].dim() == 1:
            return self._repeat_each(*args, **kwargs)
        if name in ("arange", "linspace") and not any(isinstance(argument, Tensor) for argument in args):
            with computing_really():
                values = func(*args, **kwargs)
                has_non_integers = bool((values % 1).any())
            # A program may round a range otherwise, and a position that is found in it would be off by one.
            if has_non_integers:
                return _as_constant(values)
        return func(*args, **kwargs)

    def _repeat_each(self, source: Tensor, repeats: Tensor, dim: int | None = None, **_: Any) -> Tensor:
        if dim is None:
            return self._repeat_each(source.flatten(), repeats, 0)
        count = source.shape[dim]
        with computing_really():
            total = int(self._get_values(repeats).expand(count).sum())
        ends = repeats.expand(count).cumsum(0)
        return source.index_select(dim, (torch.arange(total).unsqueeze(1) >= ends).sum(1))

    def _compute(self, func: Any, args: Any, kwargs: Any, result: Any) -> bool:
        """Note the values of a function's ``result``. Returns False if they are random, and so not known."""
        real_args, real_kwargs = tree_map_only(Tensor, self._get_values, (args, kwargs))
        with computing_really():
            generator_state = torch.get_rng_state()
            values = func(*real_args, **real_kwargs)
            if not torch.equal(generator_state, torch.get_rng_state()):
                torch.set_rng_state(generator_state)
                return False
        for traced, real in zip(tree_leaves(result), tree_leaves(values), strict=False):
            if isinstance(traced, Tensor):
                self.know(traced, real)
        return True

    def _invalidate(self, written: Tensor) -> None:
        """Invalidate a tensor that unknown values are written to, and all views of its memory."""
        if not self._is_known(written):
            return
        with computing_really():
            storage = self._get_values(written).untyped_storage()
            self._known = {key: pair for key, pair in self._known.items() if pair[1].untyped_storage() is not storage}
