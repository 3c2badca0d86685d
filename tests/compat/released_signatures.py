"""The signatures of a release, documented or not, and which of its calls no longer work.

Each line of a release's ``signatures.txt`` has a module, a function, class or method, and its parameters as in a
``def``; ``name=`` has a default. `record_signatures` writes such lines when it runs on the release's sources.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping
from importlib import import_module
from inspect import Parameter
from typing import Any

from tests.compat.released_names import DATA, read_names

PREFIXES = {Parameter.VAR_POSITIONAL: "*", Parameter.VAR_KEYWORD: "**"}
POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)


def read_parameters(owner: Any, name: str) -> list[Parameter]:
    """Return the parameters that a caller passes to a member of a module or class: those after ``self``."""
    parameters = list(inspect.signature(getattr(owner, name)).parameters.values())
    takes_self = inspect.isclass(owner) and inspect.isfunction(inspect.getattr_static(owner, name))
    return parameters[1:] if takes_self else parameters


def _describe(parameters: list[Parameter]) -> str:
    words: list[str] = []
    previous_kind = None
    for parameter in parameters:
        if previous_kind == Parameter.POSITIONAL_ONLY != parameter.kind:
            words.append("/")
        if parameter.kind == Parameter.KEYWORD_ONLY and previous_kind not in (parameter.kind, Parameter.VAR_POSITIONAL):
            words.append("*")
        default = "" if parameter.default is Parameter.empty else "="
        words.append(PREFIXES.get(parameter.kind, "") + parameter.name + default)
        previous_kind = parameter.kind
    if previous_kind == Parameter.POSITIONAL_ONLY:
        words.append("/")
    return " ".join(words)


def record_signatures(version: str) -> Iterator[str]:
    """Yield the lines of ``signatures.txt``. The runtime has a record of its own, and so have commands."""
    for module_name, names in read_names(version).items():
        if module_name.startswith("solvent.runtime"):
            continue
        module = import_module(module_name)
        for name in names:
            value = getattr(module, name)
            if not inspect.isroutine(value) and not inspect.isclass(value):
                continue
            if getattr(value, "__module__", None) != module_name:
                continue
            if not inspect.isclass(value) or _has_constructor(value):
                yield f"{module_name} {name} {_describe(read_parameters(module, name))}".rstrip()
            for method in _list_methods(value) if inspect.isclass(value) else ():
                yield f"{module_name} {name}.{method} {_describe(read_parameters(value, method))}".rstrip()


def _has_constructor(kind: type) -> bool:
    """Return whether a class defines how it is called, and is neither an interface nor an enumeration."""
    if getattr(kind, "_is_protocol", False) or hasattr(kind, "__members__"):
        return False
    return bool({"__init__", "__new__", "__struct_fields__"} & vars(kind).keys())


def _list_methods(kind: type) -> list[str]:
    public = [name for name in vars(kind) if not name.startswith("_") or name == "__call__"]
    methods = [
        name
        for name in public
        if inspect.isfunction(getattr(kind, name, None)) or inspect.ismethod(getattr(kind, name, None))
    ]
    fields = getattr(kind, "__dataclass_fields__", {})  # a field's default may be a function
    return [name for name in methods if name not in fields]


def read_signatures(version: str) -> Iterator[tuple[str, str, list[Parameter]]]:
    """Yield the module, qualified name and parameters of each line that `record_signatures` wrote."""
    for line in (DATA / version / "signatures.txt").read_text(encoding="utf-8").splitlines():
        module, name, *words = line.split()
        parameters = []
        kind: Any = Parameter.POSITIONAL_ONLY if "/" in words else Parameter.POSITIONAL_OR_KEYWORD
        for word in words:
            if word.startswith("**"):
                parameters.append(Parameter(word[2:], Parameter.VAR_KEYWORD))
            elif word.startswith("*"):
                parameters += [Parameter(word[1:], Parameter.VAR_POSITIONAL)] if word[1:] else []
                kind = Parameter.KEYWORD_ONLY
            elif word == "/":
                kind = Parameter.POSITIONAL_OR_KEYWORD
            else:
                default = None if word.endswith("=") else Parameter.empty
                parameters.append(Parameter(word.rstrip("="), kind, default=default))
        yield module, name, parameters


def find_break(released: list[Parameter], today: list[Parameter], renames: Mapping[str, str]) -> str | None:
    """Return why a call that fits the ``released`` parameters does not fit today's, or None if every such call does."""
    by_name = {parameter.name: parameter for parameter in today}
    kinds = {parameter.kind for parameter in today}
    positional = [parameter for parameter in today if parameter.kind in POSITIONAL]
    always_given = set()
    for position, old in enumerate(released):
        if old.kind in PREFIXES:
            if old.kind not in kinds:
                return f"{PREFIXES[old.kind]}{old.name} is gone"
            continue
        if old.kind == Parameter.POSITIONAL_ONLY:
            new = positional[position] if position < len(positional) else None
        else:
            new = by_name.get(renames.get(old.name, old.name))
            if new is not None and new.kind not in (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY):
                new = None
        if new is None:
            return f"{old.name} is gone"
        if old.kind in POSITIONAL and positional[position : position + 1] != [new]:
            return f"{old.name} is in another position"
        if old.default is Parameter.empty:
            always_given.add(new.name)
    for new in today:
        if new.default is Parameter.empty and new.kind not in PREFIXES and new.name not in always_given:
            return f"{new.name} is required now"
    return None


def find_breaks(version: str, only: tuple[str, ...] = ("solvent",), without: tuple[str, ...] = ()) -> dict[str, str]:
    """Return ``module:name`` -> why its released calls fail. ``only`` and ``without`` select modules by prefix."""
    breaks = {}
    for module, qualified_name, released in read_signatures(version):
        if not module.startswith(only) or module.startswith(without):
            continue
        class_name, _, name = qualified_name.rpartition(".")
        owner = getattr(import_module(module), class_name) if class_name else import_module(module)
        reason: str | None = "it is gone"
        if callable(getattr(owner, name, None)):
            reason = find_break(released, read_parameters(owner, name), get_renames(getattr(owner, name)))
        if reason:
            breaks[f"{module}:{qualified_name}"] = reason
    return breaks


def get_renames(function: Any) -> Mapping[str, str]:
    """Return the old keywords that a function or class really accepts: a row of the table may have had no effect."""
    if inspect.isclass(function):
        function = function.__new__ if issubclass(function, tuple) else function.__init__
    return getattr(function, "released_keywords", {})
