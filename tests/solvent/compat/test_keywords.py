"""A function with renamed parameters takes both names, and is otherwise what its source says."""

from __future__ import annotations

import asyncio
import inspect
import pickle
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

import solvent
from solvent.compat.tables import RENAMED_KEYWORDS

NAME = "solvent.module_with_renames"
SOURCE = '''
"""Every kind of definition."""
from contextlib import contextmanager
from dataclasses import dataclass
from typing import NamedTuple

LIMIT: int = 3

def plain(new: int, other: int = LIMIT) -> int:
    """Add."""
    return new + other

alias = plain
TABLE = {"plain": plain}

async def coroutine(new):
    return new

def generator(new):
    return (yield new)

@contextmanager
def context(new):
    yield new

class Base:
    def __init__(self, new):
        self.value = new

    def method(self, new):
        return new

    old_method = method

    @staticmethod
    def static(new):
        return new

    @classmethod
    def build(cls, new):
        return cls(new)

class Child(Base):
    def method(self, new):
        return super().method(new) + 1

@dataclass(frozen=True, slots=True)
class Frozen:
    new: int

class Pair(NamedTuple):
    new: int
    other: int = 0
'''
LISTED = [
    "plain",
    "coroutine",
    "generator",
    "context",
    "Base",
    "Base.method",
    "Base.static",
    "Base.build",
    "Child.method",
    "Frozen",
    "Pair",
]


@pytest.fixture
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    (tmp_path / "module_with_renames.py").write_text(SOURCE)
    monkeypatch.setattr(solvent, "__path__", [*solvent.__path__, str(tmp_path)])
    monkeypatch.setitem(RENAMED_KEYWORDS, NAME, {name: {"old": "new"} for name in LISTED})
    yield import_module(NAME)
    del sys.modules[NAME], solvent.module_with_renames


def test_a_function_takes_either_name_but_not_both(module: Any) -> None:
    assert module.plain(old=1) == module.plain(new=1) == module.plain(1) == 4
    with pytest.raises(TypeError, match="unexpected keyword argument 'old'"):
        module.plain(old=1, new=2)
    with pytest.raises(TypeError, match="multiple values"):
        module.plain(1, old=2)


def test_introspection_shows_the_source(module: Any) -> None:
    assert str(inspect.signature(module.plain)) == "(new: int, other: int = 3) -> int"
    assert list(inspect.signature(module.Pair).parameters) == ["new", "other"]
    assert list(inspect.signature(module.Frozen).parameters) == ["new"]
    assert inspect.getsource(module.plain).startswith("def plain")
    assert module.plain.__doc__ == "Add."
    assert module.__doc__ == "Every kind of definition."
    assert module.__annotations__ == {"LIMIT": int}


def test_every_reference_is_one_object_that_pickles_by_name(module: Any) -> None:
    assert module.alias is module.TABLE["plain"] is module.plain
    for function in (module.TABLE["plain"], module.Base.method, module.Base.old_method, module.Base.static):
        assert pickle.loads(pickle.dumps(function)) is function
    for record in (module.Frozen(1), module.Pair(1)):
        assert pickle.loads(pickle.dumps(record)) == record


def test_coroutines_generators_and_contexts_keep_their_kind(module: Any) -> None:
    assert inspect.iscoroutinefunction(module.coroutine)
    assert asyncio.run(module.coroutine(old=1)) == 1
    assert inspect.isgeneratorfunction(module.generator)
    generator = module.generator(old=1)
    assert next(generator) == 1
    with pytest.raises(StopIteration, match="sent"):
        generator.send("sent")
    with module.context(old=1) as value:
        assert value == 1


def test_methods_of_every_kind_take_the_old_name(module: Any) -> None:
    child = module.Child.build(old=1)
    assert type(child) is module.Child
    assert child.method(old=1) == 2
    assert child.old_method(old=1) == child.static(old=1) == module.Child(old=1).value == 1


def test_a_renamed_field_is_set_and_read_by_its_old_name(module: Any) -> None:
    assert module.Frozen(old=1) == module.Frozen(1)
    assert module.Frozen(1).old == module.Pair(old=1).old == 1
    assert module.Pair(1)._replace(old=2) == (2, 0)
