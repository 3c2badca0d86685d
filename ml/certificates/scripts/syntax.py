"""What the text of a ``--task`` file shows without running it. It decides how the file is run, and confirms nothing."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from solvent.ml.capture.frontends.task_syntax import may_define_build
from solvent.ml.certificates.scripts.notebooks import Notebook, is_notebook
from solvent.text.files import UnreadableFile

TRAINING_CALLS = ("train", "record")
CALLS = (*TRAINING_CALLS, "evaluate", "dev", "SolventLM")
UNORDERED = ("set", "frozenset", "hash", "listdir", "scandir", "walk", "glob", "iglob", "rglob", "iterdir")
"""The functions whose results are in another order in another process, or on another file system."""
OF_THE_MACHINE = ("cpu_count", "device_count", "is_bf16_supported", "get_device_capability")
"""The functions by which scripts choose their loader's workers, their batch size or their precision."""
DEVICE = re.compile(r"(torch\.device\()?'(cuda|mps|xpu)(:\d+)?'\)?")
REPEATING = (ast.For, ast.While, ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp, ast.Lambda, ast.ClassDef)
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


class Syntax:
    """The syntax tree of a file; an empty one if that is no Python, as an archive or a compiled folder."""

    def __init__(self, path: Path) -> None:
        self._path = path.resolve()
        tree = ast.Module([], [])
        self.notebook: Notebook | None = None
        self.unreadable = ""
        """Why a notebook could not be read."""
        self._is_notebook = is_notebook(path)
        if self._is_notebook:
            try:
                self.notebook = Notebook.read(path)
                tree.body += self.notebook.list_statements()
            except UnreadableFile as error:
                self.unreadable = str(error)
        elif path.suffix not in (".pt2", ".onnx"):
            with suppress(SyntaxError, ValueError, OSError):  # reading it as a task file reports that
                tree = ast.parse(path.read_bytes())
        self._parents = {child: node for node in ast.walk(tree) for child in ast.iter_child_nodes(node)}

    @property
    def is_script(self) -> bool:
        """Whether it is Python, but no task file: it has no ``build``, or importing it calls Solvent."""
        if self._is_notebook:
            return True
        has_build = any(may_define_build(node) and not self._find_function(node) for node in self._parents)
        calls = self._list_calls(*TRAINING_CALLS, "evaluate", "SolventLM")
        return bool(self._parents) and (not has_build or any(map(self._runs_on_import, calls)))

    @property
    def uses_solvent(self) -> bool:
        """Whether it has one of the `CALLS`."""
        return bool(self._list_calls(*CALLS))

    @property
    def trains(self) -> bool:
        """Whether it has a call of `solvent.train` or `solvent.record`."""
        return bool(self._list_calls(*TRAINING_CALLS))

    @property
    def trains_once(self) -> bool:
        """Whether it has one such call, which nothing repeats."""
        calls = self._list_calls(*TRAINING_CALLS)
        return len(calls) == 1 and self._runs_once(calls[0])

    @property
    def has_callbacks(self) -> bool:
        """Whether it gives a trainer something that may stop it, or choose its model."""
        keywords = {node.arg for node in self._parents if isinstance(node, ast.keyword)}
        adds_one = "add_callback" in map(_name_called, self._parents)
        return adds_one or bool(keywords & {"callbacks", "load_best_model_at_end"})

    def list_names(self) -> set[str]:
        """Return the names in its code. A keyword, and a dictionary's key, which may become one, end in ``=``."""
        names = set()
        for node in self._parents:
            match node:
                case ast.Name(id=name) | ast.Attribute(attr=name) | ast.alias(name=name):
                    names.add(name)
                case ast.keyword(arg=keyword):
                    names.add(f"{keyword}=")
                case ast.Dict(keys=keys):
                    names |= {f"{key.value!s}=" for key in keys if isinstance(key, ast.Constant)}
        return names

    def list_train_keywords(self) -> set[str | None]:
        """Return the keywords of its calls of `solvent.train`."""
        return {keyword.arg for call in self._list_calls("train") for keyword in call.keywords}

    def locate(self, line: int) -> str:
        """Say where a line of the tree is in the file."""
        return self.notebook.locate(line) if self.notebook else f"line {line}"

    def describe_variation(self) -> str:
        """Say where the file, or a module of its own, may do otherwise on another machine; empty if nowhere."""
        if self.notebook and (variation := self.notebook.describe_variation()):
            return variation
        folder = self._path.parent
        paths = [self._path]
        for path in paths:  # it grows by what each one imports
            syntax = self if path == self._path else Syntax(path)
            for node in syntax._parents:
                if isinstance(node, ast.expr) and (variation := syntax._find_variation(node)):
                    place = syntax.locate(node.lineno).capitalize()
                    return f"{place} of {'your file' if path == self._path else path.name} {variation}"
            paths.extend(sorted(set(syntax._list_imported(folder)) - set(paths)))
        return ""

    def _find_variation(self, node: ast.expr) -> str:
        called = _name_called(node)
        if called in OF_THE_MACHINE or (called == "is_available" and not self._names_device(node)):
            return "depends on the machine"
        if called == "backward" and any(isinstance(outer, ast.For | ast.While) for outer in self._list_ancestors(node)):
            return "trains in PyTorch, whose results differ between machines"
        is_unordered = isinstance(node, ast.SetComp) or called in UNORDERED
        if is_unordered and not {"sorted", "len"} & set(map(_name_called, self._list_ancestors(node))):
            return "has a set or a list of files, whose order is not fixed"
        return ""

    def _names_device(self, condition: ast.expr) -> bool:
        """Return whether a condition only chooses a device's name, as in most scripts. That changes no task."""
        choice = self._parents[condition]
        return isinstance(choice, ast.IfExp) and bool(DEVICE.fullmatch(ast.unparse(choice.body)))

    def _list_imported(self, folder: Path) -> Iterator[Path]:
        """Yield the modules and packages that the file imports from a script's ``folder``."""
        for node in self._parents:
            if not isinstance(node, ast.Import | ast.ImportFrom):
                continue
            package = getattr(node, "module", None) or ""
            level = getattr(node, "level", 0)
            for alias in node.names:
                place = self._path.joinpath(*[".."] * level).resolve() if level else folder
                names = f"{package}.{alias.name}".lstrip(".").split(".")
                if names[0] == "solvent":  # the script may be in a clone
                    continue
                for name in names:
                    yield from filter(Path.is_file, (place / f"{name}.py", place / name / "__init__.py"))
                    place /= name

    def _list_calls(self, *functions: str) -> list[ast.Call]:
        modules = {"solvent"}
        names = set()
        for node in self._parents:
            if isinstance(node, ast.Import):
                modules |= {alias.asname for alias in node.names if alias.name == "solvent" and alias.asname}
            elif isinstance(node, ast.ImportFrom) and (node.module or "").partition(".")[0] == "solvent":
                names |= {alias.asname or alias.name for alias in node.names if alias.name in functions}
        names |= {f"{module}.{function}" for module in modules for function in functions}
        return [node for node in self._parents if isinstance(node, ast.Call) and ast.unparse(node.func) in names]

    def _list_ancestors(self, node: ast.AST) -> Iterator[ast.AST]:
        while node in self._parents:
            node = self._parents[node]
            yield node

    def _find_function(self, node: ast.AST) -> str:
        return next((outer.name for outer in self._list_ancestors(node) if isinstance(outer, FUNCTIONS)), "")

    def _runs_on_import(self, node: ast.AST) -> bool:
        conditions = (ast.unparse(outer.test) for outer in self._list_ancestors(node) if isinstance(outer, ast.If))
        return not self._find_function(node) and not any("__name__" in condition for condition in conditions)

    def _runs_once(self, node: ast.AST, callees: tuple[str, ...] = ()) -> bool:
        function = self._find_function(node)
        if function in callees or any(isinstance(outer, REPEATING) for outer in self._list_ancestors(node)):
            return False
        if not function:
            return True
        uses = [self._parents[use] for use in self._parents if isinstance(use, ast.Name) and use.id == function]
        return len(uses) == 1 and _name_called(uses[0]) == function and self._runs_once(uses[0], (*callees, function))


def _name_called(node: ast.AST) -> str:
    return ast.unparse(node.func).rpartition(".")[2] if isinstance(node, ast.Call) else ""
