"""Changing the attributes of an object, a class or a module for the length of a block."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from types import ModuleType
from typing import Any

from solvent.ml.turns import suspended_by

_ABSENT = object()


@contextmanager
def assigning(owner: Any, /, **values: Any) -> Iterator[None]:
    """Give an object, a class or a module these attributes in this block, and then those that it had.

    An object's ``__setattr__`` is bypassed, since that of a layer would register the value as a part of the model.

    :raises AttributeError: if a class or module lacks one. Its library has changed, and would ignore the patch.
    """
    if isinstance(owner, type | ModuleType):
        with ExitStack() as stack:
            for name, value in values.items():
                if not hasattr(owner, name):
                    raise AttributeError(f"{owner!r} has no attribute {name!r} to replace")
                stack.enter_context(assigning_by_setattr(owner, name, value))
            yield
        return

    attributes = vars(owner)
    before = {name: attributes[name] for name in values if name in attributes}
    attributes.update(values)
    try:
        yield
    finally:
        for name in values:
            attributes.pop(name, None)
        attributes.update(before)


@contextmanager
def assigning_by_setattr(owner: Any, name: str, value: Any) -> Iterator[None]:
    """Assign one attribute in this block, for an owner that may keep it in a slot or pass it on to another object."""
    own = getattr(owner, "__dict__", {}).get(name, _ABSENT)  # `getattr` would unwrap a static or class method
    before = getattr(owner, name, _ABSENT) if own is _ABSENT else own

    def undo() -> None:
        if own is not _ABSENT:
            setattr(owner, name, own)
        else:
            delattr(owner, name)  # so that an inherited attribute is inherited again
            if before is not _ABSENT and not hasattr(owner, name):
                setattr(owner, name, before)

    @contextmanager
    def suspending() -> Iterator[None]:
        undo()
        try:
            yield
        finally:
            setattr(owner, name, value)

    setattr(owner, name, value)
    try:
        with suspended_by(suspending):
            yield
    finally:
        undo()


@contextmanager
def assigning_items(table: dict[str, Any], /, **values: Any) -> Iterator[None]:
    """Give a dictionary these entries in this block, and then undo all changes to it."""
    before = dict(table)
    table.update(values)
    try:
        yield
    finally:
        restore(table, before)


def restore(table: dict[Any, Any], before: Mapping[Any, Any]) -> None:
    """Give a dictionary its earlier entries."""
    table.clear()
    table.update(before)


def do_nothing(*_: Any, **__: Any) -> None:
    """Stand in for a function that must not run."""
