"""Tracing of layers that branch on a random number, as ``if torch.rand(1) < p: x = x.flip(-1)`` in an augmentation.

A program has no branches. So a layer without weights runs once for each answer, with the same random numbers, and
``torch.where`` picks the result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode
from torch.utils._pytree import tree_flatten, tree_map_only, tree_unflatten

from solvent.ml.capture.graph.builder import Refused
from solvent.ml.capture.user_step.side_effects import UnreadItem
from solvent.ml.patching import assigning

MAX_FLIPS = 4
"""The most random branches of one layer. Each doubles its runs."""
DRAWS = ("rand", "randn", "randint", "uniform", "bernoulli", "rand_like", "randn_like", "normal", "randperm")
COMPARISONS = ("lt", "le", "gt", "ge", "eq", "ne")
SIDES_DIFFER = (
    "the two sides of a random branch differ in their shapes or in the random numbers that they draw; compute both "
    "and pick one, as in torch.where(torch.rand(len(x), 1, 1, 1) < 0.5, x.flip(-1), x)"
)


class DrawDetector(TorchFunctionMode):
    """Notes whether a function draws a single random number, as for a branch. Mutable."""

    has_drawn_scalar = False

    def run(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Call a function in this mode."""
        with self:
            return function(*arguments)

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        if getattr(func, "__name__", "").strip("_") in DRAWS and isinstance(result, Tensor):
            self.has_drawn_scalar |= all(isinstance(size, int) and size == 1 for size in result.shape)
        return result


class _Flipping(TorchFunctionMode):
    """Mutable: one run of a layer. Its branches get the ``answers`` and then True, and ``known`` draws are reused."""

    def __init__(self, answers: Sequence[bool], known: Sequence[Tensor] | None) -> None:
        super().__init__()
        self.answers = answers
        self.known = known
        self.drawn: list[Tensor] = []
        self.conditions: list[Tensor] = []
        self._coins: dict[int, Tensor] = {}

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        name = getattr(func, "__name__", "").strip("_")
        is_coin = bool(args) and id(args[0]) in self._coins
        if is_coin and name == "item":
            return UnreadItem(args[0])
        if is_coin and name == "bool" and func is Tensor.__bool__ and len(self.conditions) < MAX_FLIPS:
            self.conditions.append(args[0])
            return (*self.answers, *[True] * MAX_FLIPS)[len(self.conditions) - 1]
        result = func(*args, **(kwargs or {}))
        if name in DRAWS:
            result = self._draw(result)
        if (name in DRAWS or (is_coin and name in (*COMPARISONS, "getitem"))) and result.numel() == 1:
            self._coins[id(result)] = result
        return result

    def _draw(self, new: Tensor) -> Tensor:
        """Return the draw of the first run at this position, if there was one."""
        if self.known is None:
            self.drawn.append(new.clone())
            return new
        if [flip.shape for flip in self.known[len(self.drawn) :][:1]] != [new.shape]:
            raise Refused(SIDES_DIFFER)
        self.drawn.append(self.known[len(self.drawn)])
        return new.copy_(self.drawn[-1])


def _run_all_sides(run: Callable[[], Any], answers: Sequence[bool] = (), known: Sequence[Tensor] | None = None) -> Any:
    """Return the result of ``run`` for these first answers, and for whichever later ones its random numbers give."""
    with _Flipping(answers, known) as flipping:
        result = run()
    if known is not None and len(flipping.drawn) != len(known):
        raise Refused(SIDES_DIFFER)
    for index in reversed(range(len(answers), len(flipping.conditions))):
        other = _run_all_sides(run, (*answers, *[True] * (index - len(answers)), False), flipping.drawn)
        result = _pick(flipping.conditions[index].reshape(()) != 0, result, other)
    return result


def _pick(condition: Tensor, first: Any, other: Any) -> Any:
    (leaves, structure), (other_leaves, other_structure) = tree_flatten(first), tree_flatten(other)
    kinds = [[(x.shape, x.dtype) if isinstance(x, Tensor) else x for x in side] for side in (leaves, other_leaves)]
    if structure != other_structure or kinds[0] != kinds[1]:
        raise Refused(SIDES_DIFFER)
    pairs = zip(leaves, other_leaves, strict=True)
    return tree_unflatten([torch.where(condition, x, y) if isinstance(x, Tensor) else x for x, y in pairs], structure)


@contextmanager
def flipping_coins() -> Iterator[None]:
    """Let layers without weights or buffers branch on their own random numbers in this block."""
    original = nn.Module._call_impl

    def call(layer: nn.Module, *args: Any, **kwargs: Any) -> Any:
        is_builtin = type(layer).__module__.startswith("torch.")
        if is_builtin or any(True for _ in (*layer.parameters(), *layer.buffers())):
            return original(layer, *args, **kwargs)  # type: ignore[no-untyped-call]

        def run() -> Any:
            copies = tree_map_only(Tensor, Tensor.clone, (args, kwargs))  # one side may write into them
            return original(layer, *copies[0], **copies[1])  # type: ignore[no-untyped-call]

        return _run_all_sides(run)

    with assigning(nn.Module, _call_impl=call):
        yield
