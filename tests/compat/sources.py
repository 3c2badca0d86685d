"""Parts of the surface that are read from source text: the settings of task files, and the JavaScript package."""

from __future__ import annotations

import ast
import json
import re
from collections.abc import Iterator
from inspect import Parameter
from pathlib import Path
from typing import Any

DECLARED, NAMESPACES = "names: Mapping[str, Any]", ("names", "given.names")
"""How a module of the capture declares the namespace of a task file, and how it refers to it."""


def find_settings(folder: Path) -> set[str]:
    """The top-level names of a task file that a folder's modules look up."""

    def looked_up(node: ast.AST) -> Iterator[tuple[ast.expr, ast.expr]]:
        match node:
            case ast.Subscript(table, key) | ast.Compare(key, [ast.In() | ast.NotIn()], [table]):
                yield table, key
            case ast.Call(ast.Attribute(table, "get"), [key, *_]) | ast.Call(_, [table, key, *_]):
                yield table, key

    sources = (path.read_text("utf-8") for path in folder.rglob("*.py"))
    nodes = (node for source in sources if DECLARED in source for node in ast.walk(ast.parse(source)))
    keys = (key for node in nodes for table, key in looked_up(node) if ast.unparse(table) in NAMESPACES)
    texts = {key.value for key in keys if isinstance(key, ast.Constant) and isinstance(key.value, str)}
    return {text for text in texts if text.isidentifier() and not text.startswith("__")}


def find_javascript(folder: Path) -> Iterator[tuple[str, Any]]:
    """Exports, declarations and encodings of calls, by name. A function has a list of (name, kind, is optional)."""
    index, tables, declared, generated, package = (
        re.sub(r"/\*.*?\*/", "", (folder / name).read_text("utf-8"), flags=re.DOTALL)
        for name in ("index.js", "tables.js", "index.d.ts", "methods.d.ts", "package.json")
    )
    yield "package", json.loads(package)["name"]
    for name in re.findall(r"(\w+)\s*[,}]", " ".join(re.findall(r"export \{.*?}", index, re.DOTALL))):
        yield f"export {name}", None
    for name in re.findall(r"^export (?:interface|type) (\w+)", declared + generated, re.MULTILINE):
        yield f"type {name}", None
    for name, encoding in re.findall(r'^ +"([\w.]+)": (\{.*}),$', tables, re.MULTILINE):
        yield f"call {name}", json.loads(encoding)
    for statement in re.split(r"^export ", declared, flags=re.MULTILINE)[1:]:
        yield from read_declaration(statement)


def read_declaration(statement: str) -> Iterator[tuple[str, Any]]:
    """A TypeScript function, or the members of a class or an interface."""
    kind, name = re.findall(r"\w+", statement)[:2]
    if kind == "function":
        owner, members = "", statement.removeprefix(kind)
    elif kind in ("class", "interface"):
        owner, members = f"{name}.", statement[statement.index("{") + 1 : statement.rindex("}")]
    else:
        return
    members, nested = members.replace("=>", ""), 1
    while nested:  # types in brackets have commas and semicolons of their own
        members, nested = re.subn(r"<[^<>]*>|\{[^{}]*}|(?<=: )\([^()]*\)", "", members)
    for member, listed in re.findall(r"(\w+)\??(\([^()]*\))?[^;\w]*(?::[^;]*)?;", members):
        if listed:
            found = re.findall(r"(\.{3})?(\w+)(\?)?:", listed)
            kinds = {"...": Parameter.VAR_POSITIONAL, "": Parameter.POSITIONAL_ONLY}
            yield f"{owner}{member}", [(one, kinds[dots], bool(optional)) for dots, one, optional in found]
        else:
            yield f"{owner}{member}", None
