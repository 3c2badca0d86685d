"""Patches of a trainer's objects: surrounding, intercepting and silencing their methods."""

from __future__ import annotations

import functools
import logging
import warnings
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from operator import setitem
from typing import Any

from solvent.ml.capture.user_step.eager_step import suppressing_output
from solvent.ml.patching import assigning, assigning_by_setattr


@contextmanager
def aliasing(original: Any, copy: Any, kept: Iterable[str]) -> Iterator[None]:
    """Let an object read and write the attributes of its ``copy`` in this block, except those that are ``kept``."""
    attributes: dict[str, Any] = vars(original)
    if attributes is vars(copy):
        yield
        return

    def keep(name: str) -> property:
        def choose(owner: Any) -> dict[str, Any]:
            return attributes if owner is original else vars(owner)

        return property(lambda owner: choose(owner)[name], lambda owner, value: setitem(choose(owner), name, value))

    with ExitStack() as stack:
        for name in kept:
            stack.enter_context(assigning_by_setattr(type(original), name, keep(name)))
        stack.callback(setattr, original, "__dict__", attributes)
        original.__dict__ = vars(copy)
        yield


def bind_late(owner: Any, name: str) -> Callable[..., Any]:
    """Return an object's method, for while `assigning` hides it. It follows later patches of the class."""
    if name in vars(owner):
        return vars(owner)[name]  # type: ignore[no-any-return]
    return lambda *args, **kwargs: getattr(type(owner), name)(owner, *args, **kwargs)


def surrounding(
    owner: Any, name: str, context: Callable[[], AbstractContextManager[Any]]
) -> AbstractContextManager[None]:
    """Run each call of an object's method within a ``context``, in this block."""
    method = getattr(owner, name)

    @functools.wraps(method)
    def call(*args: Any, **kwargs: Any) -> Any:
        with context():
            return method(*args, **kwargs)

    return assigning(owner, **{name: call})


def intercept_once(owner: Any, name: str, replacement: Callable[..., Any]) -> None:
    """Send the next call of an object's method to a ``replacement``, which finds the method itself in place again."""
    stack = ExitStack()

    def call(*args: Any, **kwargs: Any) -> Any:
        stack.close()
        return replacement(*args, **kwargs)

    stack.enter_context(assigning(owner, **{name: call}))


@contextmanager
def silencing() -> Iterator[None]:
    """Hide what this block prints, warns of or logs."""
    disabled_level = logging.root.manager.disable
    logging.disable()
    try:
        with suppressing_output(), warnings.catch_warnings(action="ignore"):
            yield
    finally:
        logging.disable(disabled_level)


def without_scaling(scaler: Any) -> AbstractContextManager[None]:
    """Make a ``GradScaler``, if there is one, do nothing in this block: it raises where there are no gradients.

    It stays enabled, so that a checkpoint has the state that a local run needs to resume.
    """
    if scaler is None:
        return nullcontext()
    return assigning(
        scaler,
        scale=lambda outputs: outputs,
        unscale_=lambda optimizer: None,
        step=lambda optimizer, *args, **kwargs: optimizer.step(*args, **kwargs),
        update=lambda new_scale=None: None,
    )


def list_overridden(owner: Any, base: type, prefix: str | tuple[str, ...] = "on_") -> list[str]:
    """Return the hooks of ``base`` that an object defines itself."""
    names = (name for name in dir(base) if name.startswith(prefix))
    return [name for name in names if getattr(getattr(owner, name), "__func__", None) is not getattr(base, name)]
