"""Write the signatures and docstrings of the public Python names into ``docs/reference/python-api.md``.

Run ``python -m deploy.api_reference`` after changing one. The page's prose is written by hand. Each comment
``<!-- entry: PATH -->`` in it names a module, class or function, and the text up to ``<!-- end -->`` is replaced.
An entry shows all public members, unless it ends in ``with a, b``, ``matching REGEX`` or ``without members``.

Signatures come from the sources and not from `inspect`, which shows a default's value where readers want its name.
"""

from __future__ import annotations

import ast
import inspect
import pkgutil
import re
import textwrap
from collections.abc import Iterator
from copy import copy
from dataclasses import dataclass, is_dataclass
from functools import cache
from importlib import import_module
from itertools import pairwise
from pathlib import Path
from types import ModuleType

import solvent

PAGE = Path(__file__).resolve().parent.parent / "docs" / "reference" / "python-api.md"
BLOCK = re.compile(r"^<!-- entry: ([^\n]*) -->\n.*?^<!-- end -->$", re.MULTILINE | re.DOTALL)
PUBLIC = "^[^_]"
LINE_LENGTH = 100
FIELD = re.compile(r"^:(param|raises|returns?) ?([^:]*): ", re.MULTILINE)
"""The start of a Sphinx field in a function's docstring."""
IVAR = re.compile(r"^:ivar (\w+): (.*(?:\n +.*)*)\n?", re.MULTILINE)
"""A whole ``:ivar`` field: the attribute's name, and its meaning with any continuation lines."""
Function = ast.FunctionDef | ast.AsyncFunctionDef


@dataclass(frozen=True)
class Entry:
    """A module, class or function on the page. Without a list of ``members``, those that match ``pattern`` are shown.

    The pattern also selects the members of a module's classes.
    """

    path: str
    members: tuple[str, ...] | None = None
    pattern: str = PUBLIC

    def shows(self, name: str) -> bool:
        """Return whether the entry shows a direct member."""
        return name in self.members if self.members is not None else bool(re.search(self.pattern, name))


def parse_entry(text: str) -> Entry:
    """Read the text of an entry's comment. Raises `ValueError` if it has another form."""
    match text.split(maxsplit=2):
        case [path]:
            return Entry(path)
        case [path, "without", "members"]:
            return Entry(path, ())
        case [path, "with", members]:
            return Entry(path, tuple(members.split(", ")))
        case [path, "matching", pattern]:
            return Entry(path, pattern=pattern)
    raise ValueError(f"cannot read the entry {text!r}: after the path, write `with`, `matching` or `without members`")


# --- reading the sources


@cache
def read_module(name: str) -> ast.Module:
    return ast.parse(inspect.getsource(import_module(name)))


def list_definitions(body: list[ast.stmt]) -> dict[str, tuple[ast.stmt, str]]:
    """Return name -> (the first statement that defines it, its docstring), in the order of the source."""
    found: dict[str, tuple[ast.stmt, str]] = {}
    for statement, following in pairwise([*body, None]):
        match statement:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
                if "overload" in list_decorators(statement):
                    continue
                found.setdefault(name, (statement, ast.get_docstring(statement) or ""))
            case ast.AnnAssign(target=target) | ast.Assign(targets=[target]):
                name = ast.unparse(target)
                found.setdefault(name, (statement, read_string(following)))
    return found


def read_string(statement: ast.stmt | None) -> str:
    """Return the text of a statement that is only a string, as below an attribute, or else ""."""
    match statement:
        case ast.Expr(value=ast.Constant(value=str(text))):
            return inspect.cleandoc(text)
    return ""


def list_decorators(definition: Function | ast.ClassDef) -> list[str]:
    return [ast.unparse(decorator).partition("(")[0] for decorator in definition.decorator_list]


def find_definition(module: str, name: str) -> tuple[ast.stmt, str]:
    """Return the statement and docstring of a name that a module defines or imports."""
    home = getattr(getattr(import_module(module), name), "__module__", module)
    own = list_definitions(read_module(module).body)
    return own[name] if name in own else list_definitions(read_module(home).body)[name]


def list_exports(module: ModuleType) -> list[str]:
    """Return what a module exports, or else defines."""
    if "__all__" in vars(module):
        return list(module.__all__)
    return [name for name in list_definitions(read_module(module.__name__).body) if name.isidentifier()]


# --- Markdown


def render_docstring(docstring: str) -> str:
    """Convert a docstring with Sphinx fields to Markdown."""
    text = docstring.replace("``", "`")
    text = re.sub(r"^::\n\n", "", text, flags=re.MULTILINE).replace("::\n", ":\n")
    text = re.sub(r"`?docs/((?:\w+/)([\w-]+\.md)(?:#[\w-]+)?)`?", r"[\2](../\1)", text)
    description, *fields = FIELD.split(text)
    items = []
    for kind, name, meaning in zip(fields[::3], fields[1::3], fields[2::3], strict=True):
        label = {"param": f"`{name}`", "raises": f"Raises `{name}`"}.get(kind, "Returns")
        items.append(f"- {label}: {' '.join(meaning.split())}")
    return "\n\n".join(filter(None, [description.strip(), "\n".join(items)]))


def render_signature(name: str, function: Function, is_method: bool) -> str:
    """Return a function's name, parameters and result; one parameter a line if they are too long for one."""
    arguments = function.args
    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [None] * (len(positional) - len(arguments.defaults)) + arguments.defaults
    parameters = [render_parameter(*pair) for pair in zip(positional, defaults, strict=True)]
    if arguments.posonlyargs:
        parameters.insert(len(arguments.posonlyargs), "/")
    if is_method and "staticmethod" not in list_decorators(function):
        del parameters[0]
    if arguments.vararg or arguments.kwonlyargs:
        parameters.append("*" + (render_parameter(arguments.vararg, None) if arguments.vararg else ""))
    parameters += [render_parameter(*pair) for pair in zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True)]
    if arguments.kwarg:
        parameters.append("**" + render_parameter(arguments.kwarg, None))
    result = f" -> {ast.unparse(function.returns)}" if function.returns and function.name != "__init__" else ""
    line = f"{name}({', '.join(parameters)}){result}"
    if len(line) <= LINE_LENGTH:
        return line
    rows = textwrap.indent(",\n".join(parameters), "    ")
    return f"{name}(\n{rows},\n){result}"


def render_parameter(parameter: ast.arg, default: ast.expr | None) -> str:
    annotation = f": {ast.unparse(parameter.annotation)}" if parameter.annotation else ""
    return parameter.arg + annotation + (f" = {ast.unparse(default)}" if default else "")


def render_default(value: ast.expr | None) -> str:
    """Return ``= default`` for an attribute, or "". Of a dataclass's ``field(...)``, only the default matters."""
    match value:
        case ast.Call(func=ast.Name(id="field"), keywords=keywords):
            given = {keyword.arg: ast.unparse(keyword.value) for keyword in keywords}
            if "default_factory" in given:
                return f" = {given['default_factory']}()"
            return f" = {given['default']}" if "default" in given else ""
    return f" = {ast.unparse(value)}" if value else ""


def render_attribute(name: str, statement: ast.stmt | None, docstring: str, has_default: bool = True) -> str:
    """Return the list item of a field, a property or an attribute that ``__init__`` sets."""
    declaration = name
    if isinstance(statement, Function) and statement.returns:
        declaration += f": {ast.unparse(statement.returns)}"
    if isinstance(statement, ast.AnnAssign):
        declaration += f": {ast.unparse(statement.annotation)}"
    if isinstance(statement, ast.AnnAssign | ast.Assign) and has_default:
        declaration += render_default(statement.value)
    meaning = " ".join(render_docstring(docstring).split())
    return f"- `{declaration}`" + (f": {meaning}" if meaning else "")


def render_code(code: str) -> str:
    return f"```python\n{code}\n```"


def render_class(definition: ast.ClassDef, docstring: str, entry: Entry) -> Iterator[str]:
    """Yield the paragraphs of a class: its bases and constructor, its docstring, its attributes and its methods.

    An attribute that the docstring describes with ``:ivar`` is always shown, and only in the list of attributes.
    """
    described = dict(IVAR.findall(docstring))
    members = list_definitions(definition.body)
    bases = ", ".join(map(ast.unparse, definition.bases))
    declaration = f"class {definition.name}({bases})" if bases else f"class {definition.name}"
    attributes: dict[str, str] = {}
    methods = []
    constructor, constructor_docstring = members.get("__init__", (None, ""))
    if isinstance(constructor, Function):
        call = render_signature(definition.name, constructor, is_method=True)
        declaration = f"{declaration}\n{call}" if bases else call
        for target, (statement, meaning) in list_definitions(constructor.body).items():
            name = target.removeprefix("self.")
            is_shown = entry.shows(name) or name in described
            if name != target and name.isidentifier() and name not in members and is_shown:
                attributes[name] = render_attribute(name, statement, described.get(name, meaning), has_default=False)
    for name, (statement, meaning) in members.items():
        if not entry.shows(name) and name not in described:
            continue
        if isinstance(statement, Function) and not {"property", "cached_property"} & {*list_decorators(statement)}:
            title = f"{definition.name}.{name}"
            signature = render_signature(title, statement, is_method=True)
            methods += [f"#### {title}", render_code(signature), render_docstring(meaning)]
        else:
            attributes[name] = render_attribute(name, statement, described.get(name, meaning))
    for name, meaning in described.items():
        attributes.setdefault(name, render_attribute(name, None, meaning))
    yield render_code(declaration)
    yield render_docstring(IVAR.sub("", docstring))
    yield render_docstring(constructor_docstring)
    yield "\n".join(attributes.values())
    yield from methods


def inline_bases(definition: ast.ClassDef, class_: type) -> ast.ClassDef:
    """Return a class with the members of its base in place of that base, if that is a dataclass of another module."""
    base = class_.__base__
    if base is None or not is_dataclass(base) or base.__module__ == class_.__module__:
        return definition
    inherited, _ = find_definition(base.__module__, base.__name__)
    assert isinstance(inherited, ast.ClassDef)
    inlined = copy(inherited)
    inlined.name, inlined.body = definition.name, [*inherited.body, *definition.body[1:]]  # without the docstring
    return inlined


def render_name(module: str, name: str, entry: Entry) -> Iterator[str]:
    """Yield the paragraphs of a module's member, under its shortest path. ``entry`` selects a class's members."""
    is_exported = name in solvent.__all__ and getattr(solvent, name) is getattr(import_module(module), name)
    yield f"### {'solvent' if is_exported else module}.{name}"
    if is_exported:
        yield f"Also `{module}.{name}`."
    statement, docstring = find_definition(module, name)
    if isinstance(statement, ast.ClassDef):
        yield from render_class(inline_bases(statement, getattr(import_module(module), name)), docstring, entry)
        return
    if isinstance(statement, Function):
        yield render_code(render_signature(name, statement, is_method=False))
    else:
        yield render_code(ast.unparse(statement))
    yield render_docstring(docstring)


def render_entry(entry: Entry) -> Iterator[str]:
    owner = pkgutil.resolve_name(entry.path)
    if not isinstance(owner, ModuleType):
        module, _, name = entry.path.rpartition(".")
        yield from render_name(module, name, entry)
        return
    for name in entry.members or filter(entry.shows, list_exports(owner)):
        yield from render_name(entry.path, name, Entry(name, pattern=entry.pattern))


def render_page() -> str:
    """Return the page with the text of each entry written anew."""

    def render_block(block: re.Match[str]) -> str:
        paragraphs = filter(None, render_entry(parse_entry(block[1])))
        return "\n\n".join([f"<!-- entry: {block[1]} -->", *paragraphs, "<!-- end -->"])

    return BLOCK.sub(render_block, PAGE.read_text(encoding="utf-8"))


if __name__ == "__main__":
    PAGE.write_text(render_page(), encoding="utf-8")
