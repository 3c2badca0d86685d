"""Reading a Jupyter notebook as the script that its code cells form. IPython's magics and shell lines are never run."""

from __future__ import annotations
import __future__

import ast
import asyncio
import builtins
import json
import linecache
import re
import sys
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from inspect import CO_COROUTINE
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

from solvent.ml.patching import assigning_by_setattr, do_nothing
from solvent.text.files import UnreadableFile, read_text_file

if TYPE_CHECKING:
    from solvent.ml.certificates.scripts.cells import Cell

HARMLESS = re.compile(
    r"[%!]?(uv )?(pip3?|conda|ls|pwd|nvidia-smi|matplotlib|(re)?load_ext|autoreload|config|tensorboard)\b"
    r"|%%(markdown|html|latex)\b|\?|[\w.]+\?"
)
"""What changes neither a notebook's objects nor its data. The libraries' versions are compared anyway."""


def is_notebook(path: Path) -> bool:
    """Return whether a file is named as a notebook."""
    return path.suffix.lower() == ".ipynb"


class _Saved(NamedTuple):
    """A code cell, the number of lines before it, and the names of the errors in its saved output."""

    cell: Cell
    start: int
    errors: list[str]


@dataclass
class Notebook:
    """The code cells of a notebook, whose lines are numbered as one file. Mutable.

    :ivar lines: The Python of all cells.
    :ivar skipped: IPython's own lines, by their numbers. Only `run` can tell that one such as ``ls -la`` is no Python.
    :ivar runs: When each cell was last run, as Jupyter counts; None if it was not.
    """

    path: Path
    lines: list[str] = field(default_factory=list)
    skipped: dict[int, str] = field(default_factory=dict)
    runs: list[int | None] = field(default_factory=list)
    _cells: list[_Saved] = field(default_factory=list)
    _flags: int = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT

    @classmethod
    def read(cls, path: Path) -> Notebook:
        """Read a file of nbformat 4. Raises `UnreadableFile`."""
        notebook = cls(path)
        try:
            for cell in json.loads(read_text_file(path))["cells"]:
                if cell["cell_type"] == "code":
                    errors = [output["ename"] for output in cell.get("outputs") or () if "ename" in output]
                    notebook._add_cell("".join(cell["source"]), cell.get("execution_count"), errors)
        except json.JSONDecodeError as error:
            place = f"{error.msg} in line {error.lineno}"
            raise UnreadableFile(f"{path.name} is not valid JSON ({place}); save it again from Jupyter") from None
        except (KeyError, TypeError, RecursionError):
            raise UnreadableFile(f"{path.name} has no cells of nbformat 4; save it again from Jupyter") from None
        return notebook

    def _add_cell(self, source: str, run: Any, errors: list[str]) -> None:
        from solvent.ml.certificates.scripts.cells import Cell  # IPython is slow to import

        start = len(self.lines)
        cell = Cell.read(source)
        self._cells.append(_Saved(cell, start, errors))
        self.lines += cell.lines
        self.skipped |= {start + index + 1: line for index, line in cell.skipped.items()}
        if source.strip():
            self.runs.append(run if isinstance(run, int) else None)

    def list_statements(self) -> Iterator[ast.stmt]:
        """Yield the statements of the cells that are Python. Running the notebook reports any other."""
        for saved in self._cells:
            with suppress(SyntaxError, ValueError):
                yield from self._parse(saved)

    def _parse(self, saved: _Saved) -> list[ast.stmt]:
        # Given the file's name, Python would look for the text of a syntax error in its JSON.
        return ast.parse("\n" * saved.start + "\n".join(saved.cell.lines) + "\n").body

    def locate(self, line: int) -> str:
        """Say where a line is, such as "line 2 of code cell 3"."""
        starts = [saved.start for saved in self._cells]
        cell = max(bisect_right(starts, line - 1), 1)
        return f"line {line - starts[cell - 1]} of code cell {cell}"

    def locate_frames(self, traceback: str) -> str:
        """Return a formatted traceback in which the notebook's lines are named by their cells."""
        frame = re.compile(rf'(File "{re.escape(str(self.path))}", )line (\d+)')
        return frame.sub(lambda match: match[1] + self.locate(int(match[2])), traceback)

    def describe_skipped(self) -> str:
        """Name the first line that is not run, although it may matter; empty if there is none."""
        for number, line in sorted(self.skipped.items()):
            if not HARMLESS.match(line):
                return f"The magic or shell command in {self.locate(number)} was not run"
        return ""

    def describe_variation(self) -> str:
        """Say why running the cells from top to bottom may not do what the author did; empty if nothing shows that."""
        if skipped := self.describe_skipped():
            return skipped
        if any(self.runs) and self.runs != list(range(1, len(self.runs) + 1)):
            return "The notebook's cells were not run once each, from top to bottom"
        return ""

    def run(self) -> None:
        """Run the cells in order, in a new ``__main__``. As its author did, pass over an error that a cell shows."""
        from solvent.ml.certificates.scripts.cells import Shell

        name = str(self.path)
        module = ModuleType("__main__")
        shell = Shell(vars(module))
        # Tracebacks and `inspect` would otherwise show the file's JSON.
        linecache.cache[name] = (0, None, [f"{line}\n" for line in self.lines], name)
        with ExitStack() as stack:
            stack.callback(sys.modules.update, __main__=sys.modules["__main__"])
            sys.modules["__main__"] = module
            stack.enter_context(assigning_by_setattr(builtins, "get_ipython", lambda: shell))
            stack.enter_context(shell.answering_imports())
            stack.enter_context(assigning_by_setattr(builtins, "display", do_nothing))
            runner = asyncio.Runner()
            stack.callback(runner.close)
            for saved in self._cells:
                try:
                    self._run_cell(saved, vars(module), runner)
                except Exception as error:
                    if type(error).__name__ not in saved.errors:
                        raise

    def _run_cell(self, saved: _Saved, namespace: dict[str, Any], runner: asyncio.Runner) -> None:
        cell = saved.cell
        if cell.automagic and cell.automagic not in namespace:
            self.skipped |= {saved.start + index: line for index, line in enumerate(cell.lines, 1) if line.strip()}
            return
        try:
            codes = []
            for statement in self._parse(saved):  # one by one, since a future import may stand anywhere
                codes.append(compile(ast.Module([statement], []), str(self.path), "exec", self._flags, True))
                self._flags |= codes[-1].co_flags & __future__.annotations.compiler_flag
        except SyntaxError as error:
            if type(error).__name__ in saved.errors:
                return
            place = self.locate(min(error.lineno or saved.start + 1, saved.start + len(cell.lines)))
            raise UnreadableFile(f"{place} is not valid Python: {error.msg}") from None
        for code in codes:
            result = eval(code, namespace)
            if code.co_flags & CO_COROUTINE:
                runner.run(result)
