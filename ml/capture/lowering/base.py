"""Shared parts of lowering rules: the rule table, a rule's view of a node, and how a rule rejects one."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import torch

from solvent.ml.capture.graph.builder import Builder, Ref, Refused, Shape


@dataclass(frozen=True, slots=True)
class Application:
    """A traced node as a rule sees it: overload name, arguments (tensors as `Ref`), result shape and torch dtype."""

    name: str
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    shape: Shape
    dtype: torch.dtype | None
    shapes: tuple[Shape, ...] = ()
    """The results' shapes, where there are several."""
    in_order: bool = False
    """Whether the first argument is contiguous in PyTorch's memory."""
    from_start: bool = False
    """Whether its storage offset is 0."""

    def argument(self, position: int, name: str, default: Any = None) -> Any:
        """An argument given by position or by name."""
        return self.args[position] if position < len(self.args) else self.kwargs.get(name, default)


Rule = Callable[[Builder, Application], Any]
RULES: dict[str, Rule] = {}


def lowers(*names: str) -> Callable[[Rule], Rule]:
    """Register a rule for these overloads."""

    def enter(rule: Rule) -> Rule:
        RULES.update(dict.fromkeys(names, rule))
        return rule

    return enter


def require(condition: bool, why: str) -> None:
    if not condition:
        raise Refused(why)


def first(node: Application) -> Ref:
    """Return the node's first argument, a tensor."""
    ref: Ref = node.args[0]
    return ref


def tensor(builder: Builder, argument: Any, dtype: str = "f32") -> Ref:
    """An operand that may be a Python number."""
    if isinstance(argument, Ref):
        return argument
    require(isinstance(argument, int | float), f"operand {argument!r} is neither a tensor nor a number")
    if dtype == "i32":
        return integer(builder, int(argument))
    return builder.constant(float(argument))


def integer(builder: Builder, number: int) -> Ref:
    """Return an i32 constant of shape ()."""
    require(-(1 << 31) <= number < 1 << 31, f"integer {number} does not fit in 32 bits")
    return builder.reshape(builder.emit("iota", (), (number, 0, 1)), ())


def spread(builder: Builder, ref: Ref, shape: Shape) -> Ref:
    """Broadcast a result to the shape that PyTorch gives it, if its operands were broadcast too."""
    return ref if builder.shape(ref) == shape else builder.expand(ref, shape)
