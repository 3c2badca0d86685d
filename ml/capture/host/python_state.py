"""Python state that the user's code keeps between steps: finding, reading and restoring it.

A trace sees only tensors. So this module follows attributes, closures, hooks and referenced globals from the model and
the loss. It ignores objects of libraries, such as loggers.
"""

from __future__ import annotations

import functools
import operator
import pickle
import random
import weakref
from argparse import Namespace
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from types import CellType, CodeType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any, NamedTuple

import numpy as np
from torch import Tensor, nn
from torch.jit import ScriptModule
from torch.optim.lr_scheduler import LRScheduler

from solvent.ml.capture.host.garbage import pausing_collection
from solvent.ml.capture.host.user_code import is_local, is_users

LONGEST = 1000
"""Lists and dictionaries with more entries are data, and are not looked into."""
OF_TORCH = frozenset(name for name in vars(nn.Module()) if not name.endswith("hooks"))
LEAVES = frozenset({type(None), bool, int, float, str})
"""The types of most variables. They lead to no other state."""
_PLAIN_DICTS = frozenset({dict, OrderedDict})
Chance = random.Random | np.random.RandomState | np.random.Generator
IsEntered = Callable[[str | None], bool]
"""Says whether the search enters the functions, classes and objects of a module."""


@dataclass(frozen=True, eq=False)
class Place:
    """A container of variables: a dictionary, a list, a closure cell or a class.

    ``label`` formats a variable's name from its key. Only the keys in ``only`` count, if any, and none in ``without``.
    """

    holder: Any
    label: str
    only: frozenset[str] = frozenset()
    without: frozenset[str] = frozenset()

    def name(self, key: Any) -> str:
        """Return a variable's name in the user's code."""
        return self.label.replace("{}", str(key))

    @property
    def is_list(self) -> bool:
        return isinstance(self.holder, list | deque)

    def read(self) -> dict[Any, Any]:
        """Return the variables as they are now."""
        if type(self.holder) is dict and not self.only:  # as for every layer, where a copy is several times as fast
            entries = self.holder.copy()
            for key in self.without:
                entries.pop(key, None)
            return entries
        if isinstance(self.holder, CellType):
            with suppress(ValueError):  # nothing is assigned yet
                return {"": self.holder.cell_contents}
            return {}
        if self.is_list:
            return dict(enumerate(list(self.holder)))
        variables = vars(self.holder) if isinstance(self.holder, type) else self.holder
        return {
            key: variables[key]
            for key in sorted(self.only) or list(variables)  # a package's thread may add one meanwhile
            if key in variables and key not in self.without
        }

    def write(self, key: Any, value: Any) -> None:
        if isinstance(self.holder, CellType | type):
            setattr(self.holder, key or "cell_contents", value)
        else:
            self.holder[key] = value

    def restore(self, before: dict[Any, Any]) -> None:
        """Restore the variables that `read` returned."""
        if self.is_list and len(self.holder) == len(before) and all(map(operator.is_, self.holder, before.values())):
            return  # as for a dataset's lists of tokens, which are most of the variables
        now = self.read()
        if not now and not before:
            return
        if self.is_list and len(now) != len(before):
            self.holder.clear()
            self.holder.extend(before.values())
            return
        if isinstance(self.holder, dict):
            for key in now.keys() - before.keys():
                del self.holder[key]
        for key, value in before.items():
            if key not in now or now[key] is not value:
                self.write(key, value)


class _EmptyDict(NamedTuple):
    """A dictionary that was empty when it was found, as the variable ``key`` of its ``owner``."""

    entries: dict[Any, Any]
    owner: Place
    key: Any

    @property
    def place(self) -> Place:
        return _place_of_container(self.owner.name(self.key), self.entries)


class _EmptyDicts(Place):
    """A tuple of `_EmptyDict` as one place.

    A variable's key is a pair: a position in the tuple, and a key of the dictionary there. Every module has a dozen
    such dictionaries for its hooks. As places of their own they would take most of the time.
    """

    holder: tuple[_EmptyDict, ...]

    def name(self, key: tuple[int, Any]) -> str:
        position, own_key = key
        return self.holder[position].place.name(own_key)

    def read(self) -> dict[Any, Any]:
        filled = [(position, entries) for position, (entries, _, _) in enumerate(self.holder) if entries]
        return {(position, key): value for position, entries in filled for key, value in entries.items()}

    def write(self, key: tuple[int, Any], value: Any) -> None:
        position, own_key = key
        self.holder[position].entries[own_key] = value

    def restore(self, before: dict[Any, Any]) -> None:
        earlier: dict[int, dict[Any, Any]] = {position: {} for position, _ in self.read()}
        for (position, key), value in before.items():
            earlier.setdefault(position, {})[key] = value
        for position, variables in earlier.items():
            self.holder[position].place.restore(variables)


class PythonState:
    """All Python state that is reachable from some objects. Mutable during the search.

    :param enters_installed: whether the user's installed packages are searched too.
    """

    @pausing_collection()
    def __init__(self, roots: Iterable[Any], enters_installed: bool = False) -> None:
        is_entered = _is_local_or_users if enters_installed else is_local
        self.places: list[Place] = []
        self.schedulers: list[Place] = []
        self.chances: list[Any] = [random, np.random]
        waiting = deque(("", root) for root in roots)
        seen = dict[int, Any]()
        empty_dicts: dict[int, _EmptyDict] = {}
        while waiting:
            name, value = waiting.popleft()
            if id(value) in seen:
                continue
            seen[id(value)] = value
            if enters_installed and not _can_search(value):
                continue
            if type(value) is list and len(value) <= LONGEST and LEAVES.issuperset(map(type, value)):
                self.places.append(_place_of_container(name, value))
                continue  # a shortcut for lists of tokens, which lead to nothing
            if isinstance(value, Chance) and not isinstance(value, random.SystemRandom):
                self.chances.append(value)
            waiting.extend((name, referent) for referent in _referents_of(value, is_entered) if referent is not None)
            for place in _places_of(name, value, is_entered):
                self.places.append(place)
                self.schedulers += [place] if isinstance(value, LRScheduler) else []
                for key, variable in place.read().items():
                    if type(variable) in _PLAIN_DICTS and not variable:
                        empty_dicts.setdefault(id(variable), _EmptyDict(variable, place, key))
                    elif type(variable) not in LEAVES:
                        waiting.append((place.name(key), variable))
        self.places.append(_EmptyDicts(tuple(empty_dicts.values()), label=""))

    @pausing_collection()
    def read(self) -> dict[Place, dict[Any, Any]]:
        return {place: place.read() for place in self.places}

    def read_chances(self) -> list[Any]:
        """Return the state of every random number generator."""
        return [_get_rng_state(generator) for generator in self.chances]

    def list_drawn(self, before: list[Any]) -> list[Any]:
        """Return the generators that have been used since `read_chances` returned ``before``."""
        states = zip(self.chances, before, self.read_chances(), strict=True)
        return [generator for generator, first, last in states if pickle.dumps(first) != pickle.dumps(last)]

    @contextmanager
    def restoring(self) -> Iterator[None]:
        """Restore all state after this block."""
        variables = self.read()
        chances = self.read_chances()
        try:
            yield
        finally:
            for place, before in variables.items():
                place.restore(before)
            for generator, state in zip(self.chances, chances, strict=True):
                _set_rng_state(generator, state)


def _can_search(value: Any) -> bool:
    """Return whether looking at an object runs none of its code. A lazy proxy may import a module, or raise."""
    kind = type(value)
    if kind in weakref.ProxyTypes or any("__class__" in vars(base) for base in kind.__mro__[:-1]):
        return False
    if isinstance(kind.__getattribute__, FunctionType):
        return issubclass(kind, nn.Module)
    return bool(kind.__dictoffset__) or not hasattr(kind, "__getattr__")


def _referents_of(value: Any, is_entered: IsEntered) -> Iterable[Any]:
    """What an object leads to, other than by a variable."""
    if isinstance(value, tuple):
        return value[:LONGEST]
    if isinstance(value, MethodType):
        return value.__self__, value.__func__
    if isinstance(value, staticmethod | classmethod):
        return (value.__func__,)
    if isinstance(value, property):
        return (value.fget,)
    if isinstance(value, functools.partial):
        return value.func, value.args, value.keywords
    if isinstance(value, FunctionType):
        return value.__defaults__ if is_entered(value.__module__) else None, getattr(value, "__wrapped__", None)
    if isinstance(value, nn.Parameter):
        return value._backward_hooks, value._post_accumulate_grad_hooks
    if isinstance(value, nn.Module):
        return type(value), *value._modules.values(), *value._parameters.values()
    return value.__bases__ if isinstance(value, type) else (type(value),)


def _places_of(name: str, value: Any, is_entered: IsEntered) -> Iterator[Place]:
    if isinstance(value, dict | list | deque):
        if len(value) <= LONGEST and type(value).__module__ in ("builtins", "collections"):
            yield _place_of_container(name, value)
    elif isinstance(value, FunctionType):
        if is_entered(value.__module__):
            yield from _places_of_function(value, is_entered)
    elif isinstance(value, type):
        if is_entered(value.__module__):
            yield Place(value, value.__name__ + ".{}")
    elif isinstance(value, nn.Module):
        yield Place(vars(value), "{} of " + type(value).__name__, without=OF_TORCH)
        if not isinstance(value, ScriptModule):  # whose buffers are not in a dictionary
            yield Place(value._buffers, "{} of " + type(value).__name__)
    elif isinstance(value, LRScheduler | SimpleNamespace | Namespace) or (
        is_entered(type(value).__module__) and hasattr(value, "__dict__") and not isinstance(value, Tensor | ModuleType)
    ):
        yield Place(vars(value), "{} of " + type(value).__name__)


def _place_of_container(name: str, container: Any) -> Place:
    own, of, owner = name.partition(" of ")
    return Place(container, f"{own}[{{}}]{of}{owner}")


def _places_of_function(function: FunctionType, is_entered: IsEntered) -> Iterator[Place]:
    yield Place(vars(function), function.__name__ + ".{}")
    yield from map(Place, function.__closure__ or (), function.__code__.co_freevars)
    names = frozenset(_names_in(function.__code__))
    if names:
        yield Place(function.__globals__, "{}", names)
    for name in sorted(names):
        module = function.__globals__.get(name)
        if module is not None and issubclass(type(module), ModuleType) and is_entered(vars(module).get("__name__")):
            yield Place(vars(module), name + ".{}", names)


def _names_in(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield from _names_in(inner)


def _is_local_or_users(module: str | None) -> bool:
    return is_local(module) or is_users(str(module))


def _get_rng_state(generator: Any) -> Any:
    if isinstance(generator, np.random.Generator):
        return generator.bit_generator.state
    return generator.getstate() if hasattr(generator, "getstate") else generator.get_state()


def _set_rng_state(generator: Any, state: Any) -> None:
    if isinstance(generator, np.random.Generator):
        generator.bit_generator.state = state
    else:
        (generator.setstate if hasattr(generator, "setstate") else generator.set_state)(state)


def seed_generator(generator: Any, seed: int) -> Any:
    """Reseed a random number generator."""
    if isinstance(generator, np.random.Generator):
        _set_rng_state(generator, type(generator.bit_generator)(seed).state)
    else:
        generator.seed(seed)
    return generator
