"""One code cell of a notebook as IPython reads it, and a shell that runs none of its magics and commands."""

from __future__ import annotations

import ast
import builtins
import keyword
import re
import sys
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from functools import cache
from typing import Any

import IPython
from IPython.core import magics
from IPython.core.alias import default_aliases
from IPython.core.inputtransformer2 import TransformerManager, leading_empty_lines
from IPython.core.splitinput import LineInfo
from IPython.utils.capture import CapturedIO
from IPython.utils.text import SList

from solvent.ml.patching import assigning, do_nothing

PYTHON_CELL = re.compile(r"%%(time|capture)(\s|$)")
"""The cell magics that run their cell once, as Python."""
TIMED = re.compile(r"(.*?)get_ipython\(\)\.run_line_magic\('time', (['\"].*)\)\n")
"""What IPython makes of ``%time``, which runs its line once, as Python."""
SHELL_CALL = re.compile(r"get_ipython\(\)\.(system|getoutput|run_line_magic|run_cell_magic)|.*\.run_(line|cell)_magic")
OTHER_ALIASES = ("clear", "cls", "less", "more", "man", "cat", "cp", "mv", "rm", "ll", "copy", "echo", "ren")
"""The magics of Jupyter's kernel, and those that depend on the publisher's operating system."""


class Shell:
    """What ``get_ipython()`` returns. A magic gives None, and a shell command no output."""

    system = run_line_magic = run_cell_magic = show_usage = staticmethod(do_nothing)

    def __init__(self, namespace: dict[str, Any]) -> None:
        self.user_ns = namespace
        self.config: dict[str, Any] = {}

    def answering_imports(self) -> AbstractContextManager[None]:
        """Have ``IPython.get_ipython`` return this to the cells. A library would take it for a whole shell."""
        return assigning(IPython, get_ipython=lambda: self if sys._getframe(1).f_globals is self.user_ns else None)

    def getoutput(self, *_: Any, **__: Any) -> Any:
        """Stand in for ``lines = !command``."""
        return SList()

    def capture(self, name: str) -> None:
        """Stand in for ``%%capture name``."""
        self.user_ns[name] = CapturedIO(None, None)


@dataclass(frozen=True)
class Cell:
    """A code cell.

    :ivar lines: Its Python, in which each line keeps its number.
    :ivar skipped: Its magics and shell commands as they were typed, by their index.
    :ivar automagic: The name in a cell such as ``ls -la``, which is a magic unless a variable has that name.
    """

    lines: list[str]
    skipped: dict[int, str]
    automagic: str

    @classmethod
    def read(cls, source: str) -> Cell:
        """Transform a cell's source. What is no Python even then stays, and running it reports that."""
        typed = re.split(r"\r\n?|\n", source.removeprefix("\ufeff").rstrip("\r\n"))
        lines = _transform(typed)
        filled = [index for index, line in enumerate(lines) if line.strip()]
        automagic = _find_automagic(lines[filled[0]]) if len(filled) == 1 else ""
        if automagic and _parse(lines) is None:
            lines = _transform([f"%{line}" if line.strip() else line for line in lines])
            automagic = ""
        calls = (node for node in ast.walk(_parse(lines) or ast.Pass()) if isinstance(node, ast.Call))
        indices = sorted(call.lineno - 1 for call in calls if SHELL_CALL.fullmatch(ast.unparse(call.func)))
        return cls(lines, {index: typed[index].strip() for index in indices if index < len(typed)}, automagic)


class _Transformer(TransformerManager):  # type: ignore[misc]
    """IPython's transformer, except that it leaves ``%time``'s Python in place and keeps the numbers of lines."""

    def do_one_token_transform(self, lines: list[str]) -> tuple[bool, list[str]]:
        is_changed, new = super().do_one_token_transform(lines)
        if is_changed:
            index = next(index for index, line in enumerate(new) if line != lines[index])
            if timed := TIMED.fullmatch(new[index]):
                new[index] = f"{timed[1]}{ast.literal_eval(timed[2]).strip() or 'None'}\n"
            new[index + 1 : index + 1] = ["\n"] * (len(lines) - len(new))  # a backslash has joined some
        return is_changed, new


def _transform(typed: list[str]) -> list[str]:
    """Return the Python of some lines, at least as many."""
    blank = len(typed) - len(leading_empty_lines(typed))
    first, *body = typed[blank:]
    if magic := PYTHON_CELL.match(first.strip()):
        names = [word for word in first.split()[1:] if word.isidentifier() and magic[1] == "capture"]
        lines = [f"get_ipython().capture({names[0]!r})" if names else "", *(_transform(body) if body else ())]
    else:
        lines = typed[blank:]
        with suppress(SyntaxError, ValueError, RuntimeError):  # its tokenizer has given up
            lines = _Transformer().transform_cell("\n".join(lines)).removesuffix("\n").split("\n")
    return [""] * blank + lines + [""] * (len(typed) - blank - len(lines))


def _parse(lines: list[str]) -> ast.Module | None:
    with suppress(SyntaxError, ValueError):
        return ast.parse("\n".join(lines))
    return None


def _find_automagic(line: str) -> str:
    """Return the magic that IPython would run for a cell of one line without its ``%``, if there is one."""
    info = LineInfo(line)
    name: str = info.ifun
    is_python = keyword.iskeyword(name) or hasattr(builtins, name) or info.the_rest.startswith(("=", ","))
    return name if not is_python and name in _list_magics() else ""


@cache
def _list_magics() -> frozenset[str]:
    groups = (getattr(magics, name) for name in dir(magics) if name.endswith("Magics"))
    names = {name for group in groups for name in (group.magics or {}).get("line", ())}
    return frozenset({*names, *dict(default_aliases()), *OTHER_ALIASES})
