"""A hook through which a program learns which node its clients use, wherever it creates them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from solvent.connection.endpoint import Endpoint

_OBSERVER: ContextVar[Callable[[Endpoint], None] | None] = ContextVar("node_observer", default=None)


@contextmanager
def observe_first_answer(observer: Callable[[Endpoint], None]) -> Iterator[None]:
    """Call ``observer`` once, with the first node that answers a request of this thread."""
    token = _OBSERVER.set(observer)
    try:
        yield
    finally:
        _OBSERVER.reset(token)


def on_answer(node: Endpoint) -> None:
    """Report that a node has answered, with a result or an error."""
    observer = _OBSERVER.get()
    if observer is not None:
        _OBSERVER.set(None)
        observer(node)
