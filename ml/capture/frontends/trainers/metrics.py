"""`Unlogged`: what a loss gets in place of a value that it computes only to log it."""

from __future__ import annotations

from typing import Any


class Unlogged:
    """A metric that nobody computes. Any method, operator or comparison returns it again; as a condition it holds.

    So ``(correct / total).item() if total > 0 else 0.0`` is no branch on the data. A loss that it enters is refused.
    """

    def __call__(self, *_: Any, **__: Any) -> Unlogged:
        return self

    def __getattr__(self, name: str) -> Unlogged:
        if name.startswith("_"):
            raise AttributeError(name)
        return self

    def __format__(self, _: str) -> str:
        return "nan"

    def __repr__(self) -> str:
        return "a value from gather_for_metrics or torchmetrics"


for _name in (
    "add",
    "radd",
    "sub",
    "rsub",
    "mul",
    "rmul",
    "truediv",
    "rtruediv",
    "floordiv",
    "rfloordiv",
    "pow",
    "neg",
    "round",
    "lt",
    "le",
    "gt",
    "ge",
):
    setattr(Unlogged, f"__{_name}__", Unlogged.__call__)

UNLOGGED = Unlogged()
