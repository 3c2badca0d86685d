"""The tables of old module paths, names and keywords, indexed by module."""

from collections.abc import Iterator
from pathlib import Path

ANY_NAME = "*"


def read_rows(table: str) -> Iterator[tuple[str, str]]:
    """Yield both sides of each row ``old -> new`` of a table, such as ``names.txt``."""
    for line in Path(__file__).with_name(table).read_text(encoding="utf-8").splitlines():
        if line and not line.startswith("#"):
            old, new = line.split(" -> ")
            yield old, new


MOVED_MODULES = {old: new.split() for old, new in read_rows("modules.txt")}
"""Path of a module that is gone -> the modules that have its names today."""
SPLIT_MODULES: dict[str, list[str]] = {}
"""Module that still exists -> the modules that have taken over some of its names."""
OLD_NAMES: dict[str, dict[str, str]] = {}
"""Module -> old name -> today's ``module:name``."""
OLD_MEMBERS: dict[str, dict[str, str]] = {}
"""Module -> old ``Class.member`` -> today's member of that class."""
RENAMED_KEYWORDS: dict[str, dict[str, dict[str, str]]] = {}
"""Module -> function, method or class -> old keyword -> today's."""


def _index_names() -> None:
    for old, new in read_rows("names.txt"):
        module, name = old.split(":")
        if name == ANY_NAME:
            SPLIT_MODULES[module] = new.split()
        elif "." in name:
            OLD_MEMBERS.setdefault(module, {})[name] = new.rpartition(".")[2]
        else:
            OLD_NAMES.setdefault(module, {})[name] = new


def _index_keywords() -> None:
    for old, new in read_rows("keywords.txt"):
        module, call = old.split(":")
        function, keyword = call.removesuffix(")").split("(")
        RENAMED_KEYWORDS.setdefault(module, {}).setdefault(function, {})[keyword] = new


_index_names()
_index_keywords()
