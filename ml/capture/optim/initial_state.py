"""Optimizer state that a capture carries into its task. Without it, a task's optimizer starts afresh."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from types import MappingProxyType
from typing import NamedTuple

from torch import Tensor


class ParameterState(NamedTuple):
    """A parameter's number of earlier updates, and the optimizer's tensors for it by their prefix in a state."""

    updates: int = 0
    tensors: Mapping[str, Tensor] = MappingProxyType({})
    eta: float | None = None
    """The rate that ASGD has computed for the next update."""


_INITIAL_STATE = ContextVar[Mapping[str, ParameterState]]("carried", default=MappingProxyType({}))


@contextmanager
def using_optimizer_state(parameters: Mapping[str, ParameterState]) -> Iterator[None]:
    """Capture in this block with the optimizer state of these parameters, by name.

    Step scalars, such as Adam's bias corrections, continue from the earlier updates. The init program reads the
    tensors as uploads.
    """
    token = _INITIAL_STATE.set(parameters)
    try:
        yield
    finally:
        _INITIAL_STATE.reset(token)


def get_parameter_state(parameter: str) -> ParameterState:
    """Return the optimizer state with which the parameter of this name starts."""
    return _INITIAL_STATE.get().get(parameter, ParameterState())


def get_moment(name: str) -> Tensor | None:
    """Return the carried tensor with this name in the state, such as ``mean.weight``."""
    prefix, _, parameter = name.partition(".")
    return get_parameter_state(parameter).tensors.get(prefix)
