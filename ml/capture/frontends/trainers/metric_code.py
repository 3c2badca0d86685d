"""Identifying the code of a trainer's metrics, so that a repeated call reports no values of other metrics.

The digest covers the user's functions and classes, and the values that they can reach. A value that differs for no
good reason, such as a time, only makes the evaluations run again. Files that a metric reads are not covered.
"""

from __future__ import annotations

import dis
import hashlib
import secrets
import sys
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

import numpy as np
from torch import Tensor, nn

from solvent.ml.capture.host.user_code import is_local, is_users
from solvent.ml.capture.user_step.operation_digest import bytes_of

MAX_VALUES = 1_000_000
"""Metrics that reach more values than this are never known to be the same."""
READ_BY_LIBRARIES = ("_modules", "_parameters", "_hparams", "_fingerprint")
"""Private attributes with a module's contents, Lightning's hyperparameters, and a Datasets table's identity."""
PLAIN = (type(None), bool, int, float, complex, str, bytes, range, np.generic)


def digest_metrics(trainer: Any, model: nn.Module, roots: Iterable[Any]) -> str:
    """Return a digest of what some functions and objects compute. Of the ``trainer``, it has what their code names.

    The parameters of the trained ``model`` do not count: at a stop, they are the task's.
    """
    walk = _Walk(trainer, model)
    walk.waiting.extend((*roots, trainer))
    digest = hashlib.blake2b(digest_size=16)
    for _ in range(MAX_VALUES):
        if not walk.waiting:
            return digest.hexdigest()
        digest.update(hashlib.blake2b(walk.visit(walk.waiting.popleft()), digest_size=16).digest())
    return secrets.token_hex(16)


class _Walk:
    """A breadth-first search of values. Mutable."""

    def __init__(self, trainer: Any, model: nn.Module) -> None:
        self.waiting = deque[Any]()
        self._trainer = trainer
        self._trained = set(map(id, model.parameters()))
        self._seen: dict[int, tuple[int, Any]] = {}
        """By identity, each object's number, and the object, so that no other one gets its identity."""
        self._names = set(READ_BY_LIBRARIES)
        """The attributes that the code so far refers to."""
        self._unnamed = defaultdict[str, list[Any]](list)
        """By name, the attributes that count only once some code refers to them."""

    def visit(self, value: Any) -> bytes | memoryview:
        """Return what a value has of its own, and queue the values that it leads to."""
        if isinstance(value, PLAIN):
            return ascii(value).encode()
        if not isinstance(value, tuple | frozenset):  # which Python may share or not
            if id(value) in self._seen:
                return f"object {self._seen[id(value)][0]}".encode()
            self._seen[id(value)] = len(self._seen), value
        if isinstance(value, Tensor):
            is_skipped = id(value) in self._trained or value.is_meta or nn.parameter.is_lazy(value)
            return b"" if is_skipped else bytes_of(value.to_dense())
        if isinstance(value, np.ndarray) and not value.dtype.hasobject:
            return value.tobytes()
        parts = list(self._list_parts(value))
        self.waiting.extend(parts)
        return f"{type(value).__qualname__} {len(parts)}".encode()

    def _list_parts(self, value: Any) -> Iterator[Any]:
        if isinstance(value, CodeType):
            yield from (value.co_code, value.co_consts, value.co_names)
            for name in value.co_names:
                self._names.add(name)
                yield from self._unnamed.pop(name, ())
        elif isinstance(value, FunctionType):
            yield from _list_function_parts(value)
        elif isinstance(value, MethodType):
            yield from (value.__func__, value.__self__)
        elif isinstance(value, partial):
            yield from (value.func, value.args, value.keywords)
        elif isinstance(value, property):
            yield value.fget
        elif isinstance(value, type):
            yield f"{value.__module__}.{value.__qualname__}"
            if _is_own(value.__module__):
                yield from value.__bases__
                yield {name: member for name, member in vars(value).items() if callable(member) or name[:2] != "__"}
        elif isinstance(value, ModuleType):
            yield value.__name__
            if _is_own(value.__name__):
                yield from self._select(vars(value), takes_public=False)
        elif isinstance(value, set | frozenset):
            yield from sorted(value, key=repr)
        elif isinstance(value, list | tuple | deque | np.ndarray):
            yield from value.flat if isinstance(value, np.ndarray) else value
        elif isinstance(value, dict):
            yield from value.items()
        else:
            yield from self._list_object_parts(value)

    def _list_object_parts(self, value: Any) -> Iterator[Any]:
        kind = type(value)
        yield kind
        attributes = dict(getattr(value, "__dict__", {}))
        attributes |= {name: getattr(value, name, None) for name in getattr(kind, "__slots__", ())}
        is_of_python = kind.__module__.partition(".")[0] in sys.stdlib_module_names and not _is_own(kind.__module__)
        if "__wrapped__" in attributes or isinstance(value, staticmethod | classmethod):
            yield value.__wrapped__
        elif kind.__module__.startswith("pandas") and hasattr(value, "to_numpy"):
            yield value.to_numpy()
        elif not kind.__name__.endswith("Namespace") and (is_of_python or not attributes):
            yield repr(value).partition(" at 0x")[0]  # such as a path, a pattern or a logger
        else:
            yield from self._select(attributes, takes_public=value is not self._trainer)

    def _select(self, attributes: Mapping[str, Any], takes_public: bool) -> Iterator[tuple[str, Any]]:
        for name, attribute in attributes.items():
            if name in self._names or (takes_public and not name.startswith("_")):
                yield name, attribute
            else:
                self._unnamed[name].append((name, attribute))


def _is_own(module: str | None) -> bool:
    """Return whether a module's code counts, and not only its name. Installed packages reach too much."""
    return module == "__main__" or (is_local(module) and is_users(str(module)))


def _list_function_parts(function: FunctionType) -> Iterator[Any]:
    yield from (function.__module__, function.__qualname__, getattr(function, "__wrapped__", None))
    if not is_users(function.__globals__.get("__name__", "__main__")):
        return
    yield from (function.__code__, function.__defaults__, function.__kwdefaults__)
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # the variable has no value yet
            yield cell.cell_contents
    if _is_own(function.__globals__.get("__name__")):
        yield [(name, function.__globals__.get(name)) for name in _list_globals(function.__code__)]


def _list_globals(code: CodeType) -> Iterator[str]:
    yield from (instruction.argval for instruction in dis.get_instructions(code) if instruction.opname == "LOAD_GLOBAL")
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _list_globals(constant)
