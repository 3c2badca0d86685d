"""PyTorch's functionalization, without the work for each operator that cannot change its result."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

import torch
from torch import Tensor
from torch._subclasses import functional_tensor
from torch.utils import _pytree as pytree

from solvent.ml.capture.trace.repeated_calls import OPTION_TYPES
from solvent.ml.patching import assigning


@contextmanager
def functionalizing() -> Iterator[None]:
    """Run this block in a ``FunctionalTensorMode``."""
    mode = functional_tensor.FunctionalTensorMode()

    def can_decompose(func: Any, *arguments: Any) -> bool:
        # Most operators have no decomposition, which the mode would find out last.
        return bool(func._can_decompose() and type(mode)._can_decompose(mode, func, *arguments))

    # The mode walks each call's arguments and results four times, and builds descriptions of them that it drops.
    walkers = SimpleNamespace(**vars(pytree) | {"tree_map_only": _map_only, "tree_leaves": _list_leaves})
    shortcuts = assigning(mode, _can_decompose=can_decompose, _sync_view_replay_annotations=_replay_views)
    with assigning(functional_tensor, pytree=walkers), shortcuts, mode:
        yield


def _replay_views(args: Any, kwargs: Any) -> None:
    """Bring the arguments up to date with writes to their bases. The mode would also copy the nodes' annotations."""
    for argument in _list_leaves((args, kwargs)):
        if isinstance(argument, functional_tensor.FunctionalTensor):
            torch._functionalize_sync(argument.elem)


def _is_leaf(value: Any) -> bool:
    kind = type(value)
    return kind in OPTION_TYPES or (issubclass(kind, Tensor) and kind not in pytree.SUPPORTED_NODES)


def _map_only(wanted: Any, function: Callable[[Any], Any], tree: Any, is_leaf: Any = None) -> Any:
    """Return what ``tree_map_only`` does, with a shortcut for plain containers and leaves."""
    if is_leaf is not None or not isinstance(wanted, type):
        return pytree.tree_map_only(wanted, function, tree, is_leaf)
    kind = type(tree)
    if kind is tuple or kind is list:
        return kind([_map_only(wanted, function, item) for item in tree])
    if kind is dict:
        return {key: _map_only(wanted, function, item) for key, item in tree.items()}
    if _is_leaf(tree):
        return function(tree) if isinstance(tree, wanted) else tree
    return pytree.tree_map_only(wanted, function, tree)


def _list_leaves(tree: Any, is_leaf: Any = None) -> list[Any]:
    """Return what ``tree_leaves`` does, with a shortcut for plain containers and leaves."""
    if is_leaf is not None:
        return pytree.tree_leaves(tree, is_leaf)
    kind = type(tree)
    if kind is tuple or kind is list or kind is dict:
        items = tree.values() if kind is dict else tree
        return [leaf for item in items for leaf in _list_leaves(item)]
    return [tree] if _is_leaf(tree) else pytree.tree_leaves(tree)
