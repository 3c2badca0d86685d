"""The ``strategy`` of a worker: the one place where `solvent.ml.adversaries` can replace honest behaviour."""

from __future__ import annotations

from typing import Any, Protocol


class Strategy(Protocol):
    """A way to deviate from the protocol."""

    def take_over(self, worker: Any) -> None:
        """Turn the worker whose ``strategy`` this has become into one of a subclass that deviates."""


class HasStrategy:
    """A worker whose ``strategy`` can be set. An honest one has None, and the roles themselves never read it."""

    _strategy: Strategy | None = None

    @property
    def strategy(self) -> Any:
        return self._strategy

    @strategy.setter
    def strategy(self, strategy: Any) -> None:
        self._strategy = strategy
        if strategy is not None:
            strategy.take_over(self)
