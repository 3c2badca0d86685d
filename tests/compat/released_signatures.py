"""The signatures that a release made public or a shim keeps, and which of their calls no longer work.

Each line of a release's ``signatures.txt`` has a module, a function, class or method, and its parameters as in a
``def``; ``name=`` has a default.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping
from importlib import import_module
from inspect import Parameter
from typing import Any

from tests.compat.released_names import DATA, get_renames

PREFIXES = {Parameter.VAR_POSITIONAL: "*", Parameter.VAR_KEYWORD: "**"}
POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)


def read_parameters(owner: Any, name: str) -> list[Parameter]:
    """Return the parameters that a caller passes to a member of a module or class: those after ``self``."""
    parameters = list(inspect.signature(getattr(owner, name)).parameters.values())
    takes_self = inspect.isclass(owner) and inspect.isfunction(inspect.getattr_static(owner, name))
    return parameters[1:] if takes_self else parameters


def read_signatures(version: str) -> Iterator[tuple[str, str, list[Parameter]]]:
    """Yield the module, qualified name and parameters of each line of a release's ``signatures.txt``."""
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


def find_breaks(version: str) -> dict[str, str]:
    """Return ``module:name`` -> why its released calls fail."""
    breaks = {}
    for module, qualified_name, released in read_signatures(version):
        class_name, _, name = qualified_name.rpartition(".")
        owner = getattr(import_module(module), class_name) if class_name else import_module(module)
        reason: str | None = "it is gone"
        if callable(getattr(owner, name, None)):
            reason = find_break(released, read_parameters(owner, name), get_renames(getattr(owner, name)))
        if reason:
            breaks[f"{module}:{qualified_name}"] = reason
    return breaks
