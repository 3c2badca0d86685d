"""Masked selections with static shapes.

A `Selection` has a row for every element of the mask. Unselected rows repeat the first selected one. They take part in
row-wise operations, and are excluded from sums and means. Operations that mix rows in any other way are rejected.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import torch
from torch import Tensor
from torch.nn._reduction import legacy_get_string

from solvent.ml.capture.graph.builder import Refused
from solvent.ml.capture.user_step.side_effects import UnreadItem

INSTEAD = "use torch.where, or multiply by the mask"
Args = tuple[Any, ...]
Kwargs = Mapping[str, Any]

_ELEMENTWISE_NAMES = """
    add radd sub rsub mul rmul truediv rtruediv div neg abs pow rpow square sqrt rsqrt reciprocal exp expm1 log log1p
    sin cos tanh sigmoid logsigmoid softplus relu relu6 leaky_relu elu selu celu gelu silu mish hardtanh hardswish
    hardsigmoid softsign clamp clamp_min clamp_max minimum maximum floor ceil round sign eq ne lt le gt ge logical_and
    logical_or logical_not and or invert isnan isfinite nan_to_num where masked_fill lerp addcmul float double long int
    bool to type type_as detach clone contiguous zeros_like ones_like full_like
"""
ELEMENTWISE = frozenset(_ELEMENTWISE_NAMES.split())
"""Element-wise functions by PyTorch's names, without leading or trailing underscores."""
LOSSES = frozenset(
    (
        "mse_loss",
        "l1_loss",
        "smooth_l1_loss",
        "huber_loss",
        "binary_cross_entropy",
        "binary_cross_entropy_with_logits",
        "kl_div",
        "poisson_nll_loss",
        "soft_margin_loss",
    )
)
"""Element-wise losses."""
ROW_WISE = {
    "linear": 2,
    "matmul": 2,
    "conv1d": 3,
    "conv2d": 4,
    "max_pool2d": 4,
    "avg_pool2d": 4,
    "adaptive_avg_pool2d": 4,
    "group_norm": 2,
    "scaled_dot_product_attention": 3,
    "one_hot": 1,
    "embedding": 1,
}
"""Row-wise functions, with the minimum rank of their argument."""
ALONG: dict[str, tuple[int, Any]] = {
    **dict.fromkeys(("softmax", "log_softmax", "logsumexp", "sum", "mean", "prod", "var", "std", "any"), (1, None)),
    **dict.fromkeys(("all", "amax", "amin", "max", "min", "argmax", "argmin", "cumsum", "unsqueeze"), (1, None)),
    "squeeze": (1, None),
    **dict.fromkeys(("flatten", "cat", "stack"), (1, 0)),
    **dict.fromkeys(("chunk", "split"), (2, 0)),
    **dict.fromkeys(("normalize", "cosine_similarity"), (2, 1)),
    "glu": (1, -1),
    "norm": (2, None),
    "topk": (2, -1),
}
"""Functions along dimensions, with the position and the default of that argument."""


class Selection(Tensor):
    """Rows, of which those count where ``mask`` [N] is true.

    Selections of one mask share a ``key``. ``is_asked``: whether an earlier condition asserts that there are rows.
    """

    rows: Tensor
    mask: Tensor
    key: Any
    is_asked: bool

    @staticmethod
    def of(rows: Tensor, mask: Tensor, key: Any, is_asked: bool = False) -> Selection:
        selection: Selection = torch.Tensor._make_wrapper_subclass(Selection, rows.shape, dtype=rows.dtype)
        selection.rows = rows
        selection.mask = mask
        selection.key = key
        selection.is_asked = is_asked
        return selection

    @classmethod
    def __torch_dispatch__(  # type: ignore[override]
        cls, func: Any, types: Any, args: Any = (), kwargs: Any = None
    ) -> Any:
        raise refuse(str(func))

    def like(self, rows: Any) -> Any:
        """Wrap other rows, or several results, with the same mask."""
        if isinstance(rows, tuple | list):
            return type(rows)([self.like(item) for item in rows])
        return Selection.of(rows, self.mask, self.key, self.is_asked)

    def counting(self) -> Tensor:
        """Return the rows, with 0 in all that do not count."""
        return torch.where(broadcast_mask(self.mask, self.rows), self.rows, 0)

    def view(self, *sizes: Any) -> Any:
        """Reshape the selection. PyTorch's own method accepts no data-dependent size."""
        return self.like(_in_shape(self, "view", sizes))

    def reshape(self, *sizes: Any) -> Any:
        """Reshape as `view` does."""
        return self.like(_in_shape(self, "reshape", sizes))

    def expand(self, *sizes: Any, size: Any = ()) -> Any:  # type: ignore[override]
        """Expand the selection, also to a data-dependent size."""
        return self.like(_in_shape(self, "expand", sizes or (size,)))

    @property
    def count(self) -> Tensor:
        return self.mask.sum()

    @property
    def divisor(self) -> Tensor:
        """The divisor of a mean."""
        return self.count.clamp(min=1) if self.is_asked else self.count


def refuse(what: str) -> Refused:
    return Refused(f"{what} of a masked selection is not supported, because its size depends on the data; {INSTEAD}")


def broadcast_mask(mask: Tensor, rows: Tensor) -> Tensor:
    """Append dimensions of size 1 to a mask, so that it broadcasts over the rows."""
    return mask.reshape(*mask.shape, *(1,) * (rows.dim() - mask.dim()))


def first_for_others(rows: Tensor, mask: Tensor) -> Tensor:
    """Return the first selected row in place of all that are not selected."""
    first = mask.float().argmax().reshape(1)
    return torch.where(broadcast_mask(mask, rows), rows, rows.detach().index_select(0, first))


# -- Functions of selections ------------------------------------------------------------------------------------------


def _plain(value: Any) -> Any:
    """Selections as all their rows."""
    if isinstance(value, tuple | list):
        return type(value)(map(_plain, value))
    return value.rows if isinstance(value, Selection) else value


def apply_to_rows(selection: Selection, func: Callable[..., Any], name: str, args: Args, named: Kwargs) -> Any:
    """Apply a function to the rows that one mask selects. Raises `Refused`."""
    if name == "get":
        return _attribute(selection, func)
    if name in ("size", "numel", "len", "dim"):
        return _size(selection, name, *args[1:], **named)
    if name in ("index_add", "index_select") or (name == "gather" and not named):
        return _apply_by_index(selection, func, name, args, named)
    if name in LOSSES or name in ("cross_entropy", "nll_loss"):
        named = _with_reduction(named)
    if name in ("cross_entropy", "nll_loss"):
        return _cross_entropy(selection, func, args, named)
    if name in ("view", "reshape", "expand"):
        return selection.like(_in_shape(selection, name, args[1:] or tuple(named.values())))
    if name in ("dropout", "dropout1d", "dropout2d", "alpha_dropout"):
        if named.get("training", True) and named.get("p", 0.5) > 0:
            raise Refused(
                "dropout of a masked selection is not supported; apply it to all rows, before or after the mask"
            )
        return selection
    plain = _plain(args)
    others = {key: _plain(value) for key, value in named.items()}
    if name in LOSSES:
        row_losses = selection.like(func(*plain, **others | {"reduction": "none"}))
        reduction = others.get("reduction", "mean")
        if name in ("mse_loss", "l1_loss") and reduction == "mean" and others.get("weight") is not None:
            total = _reduce(selection.like(others["weight"]), "sum")
            return _reduce(row_losses, "sum") / (torch.where(total != 0, total, 1) if selection.is_asked else total)
        return _reduce(row_losses, reduction)
    if name in ("sum", "mean") and _is_along_rows(selection, name, args, named):
        return _reduce_rows(selection, name, args, named)
    if not _is_row_wise(selection, name, args, named):
        raise refuse(name or str(func))
    result = func(*plain, **others)
    if name not in IN_PLACE and f"{name}_" != getattr(func, "__name__", ""):
        return selection.like(result)
    if not isinstance(args[0], Selection):
        raise refuse("updating another tensor in place with the rows")
    args[0].rows = result
    return args[0]


IN_PLACE = frozenset(("iadd", "isub", "imul", "itruediv"))


def _is_row_wise(selection: Selection, name: str, args: Args, named: Kwargs) -> bool:
    """Return whether a function treats each row by itself."""
    rank = selection.rows.dim()
    if name in ELEMENTWISE or name in IN_PLACE:
        return all(_broadcasts_by_row(other, rank) for other in args if isinstance(other, Tensor))
    if name == "matmul" and not (isinstance(args[0], Selection) and args[1].dim() <= 2):
        return rank >= 3 and _are_selected(args)
    if name == "scaled_dot_product_attention" and not _are_selected(args[:3]):
        return False
    if name in ROW_WISE:
        return isinstance(args[0], Selection) and args[0].rows.dim() >= ROW_WISE[name]
    if name in ("layer_norm", "rms_norm"):
        return len(args[1]) < rank
    if name in ("cat", "stack") and not _are_selected(args[0]):
        return False
    return name in ALONG and not _is_along_rows(selection, name, args, named)


def _broadcasts_by_row(other: Tensor, rank: int) -> bool:
    """Return whether an operand is one for each row, or the same for all."""
    if isinstance(other, Selection):
        return other.rows.dim() == rank
    return other.dim() < rank or (other.dim() == rank and other.shape[0] == 1)


def _are_selected(arguments: Iterable[Any]) -> bool:
    return all(isinstance(argument, Selection) for argument in arguments)


def _is_along_rows(selection: Selection, name: str, args: Args, named: Kwargs) -> bool:
    """Return whether a function along dimensions goes along that of the rows."""
    at, default = ALONG[name]
    requested = named.get("dim", named.get("axis", named.get("start_dim", args[at] if len(args) > at else default)))
    rank = selection.rows.dim() + (name in ("unsqueeze", "stack"))
    dims = requested if isinstance(requested, tuple | list) else (requested,)
    return any(dim is None or dim % rank == 0 for dim in dims)


def _attribute(selection: Selection, func: Callable[..., Any]) -> Any:
    if func == Tensor.shape.__get__:  # type: ignore[attr-defined]
        return (UnreadItem(selection.count), *selection.rows.shape[1:])
    value = func(selection.rows)
    if isinstance(value, Tensor):
        raise refuse("a tensor attribute")
    return value


def _size(selection: Selection, name: str, dim: int | None = None) -> Any:
    """Return a selection's size, whose row count is known only at run time."""
    shape = (UnreadItem(selection.count), *selection.rows.shape[1:])
    if name == "dim":
        return len(shape)
    if name == "len":
        raise refuse("len()")
    if name == "numel":
        return UnreadItem(selection.count * math.prod(selection.rows.shape[1:]))
    return shape if dim is None else shape[dim]


def _apply_by_index(selection: Selection, func: Callable[..., Any], name: str, args: Args, named: Kwargs) -> Any:
    """x.index_select(0, indices), x.gather(0, indices) and x.index_add(0, indices, rows)."""
    operands = ("input", "dim", "index", "source")
    if unknown := {key for key, value in named.items() if value is not None} - {*operands, "alpha"}:
        raise refuse(f"{name} with `{min(unknown)}`")
    source, dim, indices, *others = *args, *(named[key] for key in operands if key in named)
    if isinstance(source, Selection) or dim % source.dim() != 0 or not isinstance(indices, Selection):
        raise refuse(name)
    if name != "index_add":
        return selection.like(func(source, dim, indices.rows))
    rows = others[0].counting() if isinstance(others[0], Selection) else others[0]
    alpha = named.get("alpha", 1)
    if isinstance(alpha, Tensor) or alpha != 1:
        rows = rows * alpha
    return func(source, dim, indices.rows, rows)


def _with_reduction(named: Kwargs) -> Kwargs:
    """Replace a loss's deprecated ``size_average`` and ``reduce``, which would override any ``reduction``."""
    size_average = named.get("size_average")
    reduce = named.get("reduce")
    if size_average is None and reduce is None:
        return named
    return {**named, "size_average": None, "reduce": None, "reduction": legacy_get_string(size_average, reduce)}


def _in_shape(selection: Selection, name: str, sizes: Args) -> Any:
    """Reshape a selection, keeping its number of rows."""
    first, *rest = sizes[0] if isinstance(sizes[0], tuple | list) else sizes
    is_same = name == "expand" or math.prod(rest) == math.prod(selection.rows.shape[1:])
    if not (isinstance(first, UnreadItem) or (first == -1 and is_same)):
        raise refuse("changing the number of rows")
    return getattr(selection.rows, name)(selection.rows.shape[0], *rest)


def _cross_entropy(selection: Selection, func: Callable[..., Any], args: Args, named: Kwargs) -> Any:
    """Cross-entropy, in which classes of rows that do not count are ignored."""
    logits, target, *others = args
    if not (isinstance(target, Selection) and isinstance(logits, Selection)) or others:
        raise refuse("this form of cross-entropy")
    if target.rows.is_floating_point():
        row_losses = selection.like(func(logits.rows, target.rows, **{**named, "reduction": "none"}))
        return _reduce(row_losses, named.get("reduction", "mean"))
    ignored = named.get("ignore_index", -100)
    classes = torch.where(broadcast_mask(selection.mask, target.rows), target.rows, ignored)
    if selection.is_asked and named.get("reduction", "mean") == "mean":
        class_weights = torch.ones(logits.rows.shape[1]) if named.get("weight") is None else named["weight"]
        total = torch.where(classes != ignored, class_weights[classes.clamp(min=0)], 0).sum()
        return func(logits.rows, classes, **{**named, "reduction": "sum"}) / torch.where(total > 0, total, 1)
    result = func(logits.rows, classes, **named)
    return selection.like(result) if named.get("reduction") == "none" else result


def _reduce(selection: Selection, reduction: str) -> Any:
    """Apply a loss reduction to per-element losses."""
    if reduction == "none":
        return selection
    summed = selection.counting().sum()
    if reduction == "sum":
        return summed
    return summed / (selection.divisor * (1 if reduction == "batchmean" else math.prod(selection.rows.shape[1:])))


def _reduce_rows(selection: Selection, name: str, args: Args, named: Kwargs) -> Any:
    """A sum or a mean of all elements, or of all rows."""
    dims = named.get("dim", named.get("axis", args[1] if len(args) > 1 else None))
    keepdim = named.get("keepdim", named.get("keepdims", args[2] if len(args) > 2 else False))
    if selection.rows.is_floating_point() and named.get("dtype") in (torch.int32, torch.int64):
        selection = selection.like(selection.rows.to(named["dtype"]))
    if dims is None:
        return _reduce(selection, name)
    if dims not in (0, (0,), [0]):
        raise refuse(name)
    summed = selection.counting().sum(0, keepdim=keepdim)
    return summed / selection.divisor if name == "mean" else summed
