"""Reads the sources, without importing them, for what the tables of `solvent.compat` say about them."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from symtable import symtable

from solvent.compat.tables import MOVED_MODULES, OLD_NAMES, RENAMED_KEYWORDS, SPLIT_MODULES

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = {link.name for link in (ROOT / "solvent").iterdir() if link.is_symlink()}
"""The packages of `solvent` that release 0.1.0 had at the top level."""
DOTTED_PATH = re.compile(r"solvent([.:]\w+){2,}")
"""A path in a string. Shorter ones are the names of loggers."""


def list_files(*folders: str) -> list[Path]:
    return sorted(path for folder in folders for path in (ROOT / folder).rglob("*.py"))


def name_module(file: Path) -> str:
    path = ".".join(file.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
    return f"solvent.{path}" if path.partition(".")[0] in FOLDERS else path


SOURCES = {name_module(file): file for file in list_files("solvent", *FOLDERS)}
"""Module -> its file."""


@cache
def list_defined(module: str) -> set[str]:
    """Return the names that a module's source defines or imports."""
    symbols = symtable(SOURCES[module].read_text(encoding="utf-8"), module, "exec").get_symbols()
    return {symbol.get_name() for symbol in symbols if symbol.is_assigned() or symbol.is_imported()}


def find_references(module: str, source: str) -> Iterator[tuple[int, str]]:
    """Yield the line and dotted path of each import and its attributes, and ``path(keyword)`` for each keyword.

    A string that is such a path counts too. It does not follow instances, so methods are left to mypy.
    """
    nodes = list(ast.walk(ast.parse(source)))
    imported = {}
    for node in nodes:
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            for name in node.names:
                imported[name.asname or name.name] = prefix + name.name
                yield name.lineno, prefix + name.name

    def resolve(node: ast.expr) -> str:
        if isinstance(node, ast.Attribute):
            return f"{resolve(node.value)}.{node.attr}"
        return imported.get(node.id, f"{module}.{node.id}") if isinstance(node, ast.Name) else ""

    for node in nodes:
        if isinstance(node, ast.Attribute) and not resolve(node).startswith(f"{module}."):
            yield node.lineno, resolve(node)
        elif isinstance(node, ast.Call):
            yield from ((node.lineno, f"{resolve(node.func)}({keyword.arg})") for keyword in node.keywords)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and DOTTED_PATH.fullmatch(node.value):
            yield node.lineno, node.value.replace(":", ".")


def is_old(reference: str) -> bool:
    """Return whether a result of `find_references` works only through `solvent.compat`."""
    path, _, keyword = reference.removesuffix(")").partition("(")
    module, *names = path.split(".")
    if module in FOLDERS:
        return True
    while names and f"{module}.{names[0]}" in SOURCES:
        module += f".{names.pop(0)}"
    if not names:
        return False
    if keyword:
        return keyword in RENAMED_KEYWORDS.get(module, {}).get(".".join(names), {})
    name = names[0]
    has_row = name in OLD_NAMES.get(module, {}) or f"{module}.{name}" in MOVED_MODULES or module in SPLIT_MODULES
    return has_row and not name.startswith("__") and name not in list_defined(module)


def find_aliases(source: str) -> Iterator[str]:
    """Yield each second name that a source gives to something and does not use itself."""
    tree = ast.parse(source)
    read = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}
    for node in tree.body:
        match node:
            case ast.Assign(targets=[ast.Name(id=name)], value=ast.Name() | ast.Attribute()) if name not in read:
                yield name
            case ast.ImportFrom(names=names):
                yield from (name.asname for name in names if name.asname and name.asname not in read)
            case ast.ClassDef():
                yield from _find_method_aliases(node)


def _find_method_aliases(owner: ast.ClassDef) -> Iterator[str]:
    methods = {node.name for node in owner.body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)}
    for node in owner.body:
        match node:
            case ast.Assign(targets=[ast.Name(id=name)], value=ast.Name(id=method)) if method in methods:
                if not re.fullmatch(r"__\w+__", name):  # such as `__radd__ = __add__`
                    yield f"{owner.name}.{name}"
