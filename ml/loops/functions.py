"""What a tape must know about PyTorch's functions, and their arguments as hashable values."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

VIEWS = frozenset({"T", "mT", "H", "mH", "data", "real", "imag"})
"""The attributes of a tensor that compute a tensor."""
READS = frozenset(
    {"size", "dim", "numel", "is_floating_point", "is_contiguous", "retain_grad"}
    | {"item", "tolist", "numpy", "__array__", "__float__", "__int__"}
    | {"__len__", "__bool__", "__deepcopy__", "__reduce_ex__", "__setstate__", "share_memory_", "_set_grad_enabled"}
)
WRITING_OPERATORS = frozenset(
    f"__{name}__" for name in ("setitem", "iadd", "isub", "imul", "idiv", "itruediv", "ipow", "iand", "ior", "ixor")
)
ARITHMETIC = frozenset({"add", "sub", "mul", "div", "rsub", "rdiv", "rtruediv", "truediv"})
AVERAGING = frozenset({"add", "sub", "mul", "lerp"})
SAMPLERS = frozenset(
    {"rand", "randn", "randint", "rand_like", "randn_like", "randint_like", "normal", "uniform", "exponential"}
    | {"bernoulli", "multinomial"}
)
"""The random functions that have no gradient, and whose numbers a program can draw."""
DATA_SOURCES = frozenset(
    {"randperm", "poisson", "random", "geometric", "cauchy", "log_normal", "standard_gamma", "sample_dirichlet"}
)
"""The random functions whose results are always stored."""
RANDOM_LAYERS = frozenset(
    {"scaled_dot_product_attention", "multi_head_attention_forward", "lstm", "gru", "rnn_tanh", "rnn_relu"}
    | {"gumbel_softmax", "rrelu", "apply"}
)
"""With the dropouts, the differentiable functions that may draw. ``apply`` is an autograd function's."""
NORMALIZATIONS = frozenset({"batch_norm", "instance_norm"})
"""These change their running statistics, though their names do not say so."""
CONSTRUCTORS = frozenset({"tensor", "as_tensor", "asarray", "new_tensor"})
UNINITIALIZED = frozenset({"empty", "empty_like", "new_empty"})
PLAIN = frozenset({int, float, bool, str, type(None), type(...), range, torch.dtype, torch.device})
SEQUENCES = (tuple, list)
SLOT = object()
"""The place of a tensor in frozen arguments."""


@dataclass(frozen=True, eq=False)
class Function:
    """One of PyTorch's functions, as a mode is given it."""

    original: Callable[..., Any]
    name: str
    """Its name without the underscores around it; for an attribute, that attribute's."""
    owner: Any
    """The module or class that has it, in which the tracer may replace it; else None."""
    is_read: bool
    """Whether it computes no tensor, and needs no watching."""
    is_write: bool
    """Whether it always changes its first argument."""
    is_sampler: bool
    may_draw: bool

    def find_current(self) -> Callable[..., Any]:
        """Return the function, or what now stands in its place."""
        return self.original if self.owner is None else getattr(self.owner, self.original.__name__)

    def draws(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        """Return whether a call may draw random numbers."""
        if not self.may_draw:
            return False
        if self.name == "scaled_dot_product_attention":
            return bool(args[4] if len(args) > 4 else kwargs.get("dropout_p"))
        return self.is_sampler or (kwargs.get("training", True) and kwargs.get("p") != 0)

    def list_targets(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> list[Tensor]:
        """Return the tensors that a call changes."""
        if self.is_write or kwargs.get("inplace"):
            return list_tensors(args[0] if args else kwargs.get("tensor"))
        if self.name in NORMALIZATIONS and (kwargs.get("training") or kwargs.get("use_input_stats")):
            return list_tensors((*args[1:3], kwargs.get("running_mean"), kwargs.get("running_var")))
        return list_tensors(kwargs["out"]) if "out" in kwargs else []

    def makes_data(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        """Return whether a call's result must be stored, since no program could compute it."""
        if self.name in CONSTRUCTORS:
            return not args or not isinstance(args[-1], Tensor | float | int)
        return self.name in DATA_SOURCES or (self.is_sampler and kwargs.get("generator") is not None)


@lru_cache(maxsize=4096)
def describe(original: Callable[..., Any]) -> Function:
    """Classify a function by its name."""
    full_name = getattr(original, "__name__", "")
    if full_name in ("__get__", "__set__"):
        attribute = getattr(original.__self__, "__name__", "")  # type: ignore[attr-defined]
        is_write = full_name == "__set__"
        is_read = not is_write and attribute not in VIEWS and attribute != "grad_fn"  # which may be given a hook
        return Function(original, attribute, None, is_read, is_write, False, False)
    name = full_name.strip("_").removeprefix("foreach_")
    owners = (owner for owner in (functional, torch, Tensor) if getattr(owner, full_name, None) is original)
    owner = next(owners, None)
    is_write = full_name in WRITING_OPERATORS or (full_name.endswith("_") and not full_name.endswith("__"))
    may_draw = name in SAMPLERS or name in RANDOM_LAYERS or "dropout" in name
    return Function(original, name, owner, full_name in READS, is_write, name in SAMPLERS, may_draw)


def list_tensors(values: Any) -> list[Tensor]:
    """Return the tensors in a value, which may be nested in tuples and lists."""
    if isinstance(values, Tensor):
        return [values]
    found = []
    if isinstance(values, SEQUENCES):
        for value in values:
            if isinstance(value, Tensor):
                found.append(value)
            elif isinstance(value, SEQUENCES):
                found += list_tensors(value)
    return found


def freeze(value: Any, tensors: list[Tensor]) -> Any:
    """Return arguments as nested tuples, each led by its type. Tensors and arrays are moved to ``tensors``."""
    if type(value) in PLAIN:
        return value
    if isinstance(value, Tensor):
        tensors.append(value)
        return SLOT
    if isinstance(value, SEQUENCES):
        items = [item if type(item) in PLAIN else freeze(item, tensors) for item in value]
        return (tuple if isinstance(value, tuple) else list, *items)
    if isinstance(value, dict):
        return (dict, *[(tuple, key, freeze(item, tensors)) for key, item in value.items()])
    if isinstance(value, np.ndarray):
        tensors.append(torch.from_numpy(value.copy()))
        return SLOT
    if isinstance(value, slice):
        return (slice, *[freeze(item, tensors) for item in (value.start, value.stop, value.step)])
    if isinstance(value, np.generic):
        return value.item()
    return value if isinstance(value, Hashable) else _Opaque(value)


def thaw(frozen: Any, operands: Iterator[Any]) -> Any:
    """Undo `freeze`, with these operands for the tensors."""
    if frozen is SLOT:
        return next(operands)
    if type(frozen) is not tuple:
        return frozen.value if isinstance(frozen, _Opaque) else frozen
    kind, *items = frozen
    thawed = [thaw(item, operands) for item in items]
    return slice(*thawed) if kind is slice else kind(thawed)


@dataclass(frozen=True)
class _Opaque:
    """An argument that cannot be hashed, such as the settings of an autograd function."""

    value: Any

    def __hash__(self) -> int:
        return 0


def with_index_tensors(index: Any) -> Any:
    """Replace the lists of integers in an index by tensors, so that they are data and may change."""
    if type(index) is tuple:
        return tuple(map(with_index_tensors, index))
    is_listed = type(index) is list and index and all(type(item) is int for item in index)
    return torch.tensor(index) if is_listed else index
