"""Optimizer state that a capture carries into its task. Without it, a task's optimizer starts afresh."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from types import MappingProxyType
from typing import NamedTuple

from torch import Tensor


class Carried(NamedTuple):
    """A parameter's number of earlier updates, and the optimizer's tensors for it by their prefix in a state."""

    updates: int = 0
    tensors: Mapping[str, Tensor] = MappingProxyType({})


_CARRIED = ContextVar[Mapping[str, Carried]]("carried", default=MappingProxyType({}))


@contextmanager
def carrying(parameters: Mapping[str, Carried]) -> Iterator[None]:
    """Capture in this block with the optimizer state of these parameters, by name.

    Step scalars, such as Adam's bias corrections, continue from the earlier updates. The init program reads the
    tensors as uploads.
    """
    token = _CARRIED.set(parameters)
    try:
        yield
    finally:
        _CARRIED.reset(token)


def get_carried(parameter: str) -> Carried:
    """Return the optimizer state with which the parameter of this name starts."""
    return _CARRIED.get().get(parameter, Carried())


def get_moment(name: str) -> Tensor | None:
    """Return the carried tensor with this name in the state, such as ``mean.weight``."""
    prefix, _, parameter = name.partition(".")
    return get_carried(parameter).tensors.get(prefix)
