"""The import hook that applies the tables. Importing `solvent` installs it.

`Finder` gives a path that is gone a `MovedLoader`, and a module that has rows a `SourceLoader`. It leaves all other
imports to Python, including those of sealed runtimes. A row of ``names.txt`` imports its target only when a program
asks for a name that the module lacks.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec
from types import CodeType, ModuleType
from typing import Any
from warnings import warn  # noqa: TID251 (its warning belongs to the import statement, even one of Solvent's)

from solvent.compat.keywords import WrappingNamespace
from solvent.compat.tables import MOVED_MODULES, OLD_MEMBERS, OLD_NAMES, RENAMED_KEYWORDS, SPLIT_MODULES

PARENTS = {path.rpartition(".")[0] for path in MOVED_MODULES if path.startswith("solvent.")}
"""The packages that a module has left."""


def install() -> None:
    """Put `Finder` before the finder of files, and apply the rows of `solvent`, which is imported without it."""
    if not any(isinstance(finder, Finder) for finder in sys.meta_path):
        sys.meta_path.insert(sys.meta_path.index(PathFinder), Finder())
        _add_old_names(sys.modules["solvent"])


class Finder:
    """Finds the modules of `solvent` that the tables name."""

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        if not name.startswith("solvent."):  # a path such as `ml.data` may be the user's: `solvent.moved` decides
            return None
        if name in MOVED_MODULES:
            return build_moved_spec(name, is_package=name in PARENTS)
        if not any(name in table for table in (OLD_NAMES, OLD_MEMBERS, RENAMED_KEYWORDS, SPLIT_MODULES, PARENTS)):
            return None
        spec = PathFinder.find_spec(name, path)
        if spec is not None and isinstance(spec.loader, SourceFileLoader):
            spec.loader = SourceLoader(name, spec.loader.path)
        return spec


class SourceLoader(SourceFileLoader):
    """Loads a module from its file, cached as usual, and adds its old keywords and names."""

    def exec_module(self, module: ModuleType) -> None:
        code = self.get_code(self.name)
        assert code is not None, "a source file has code"
        keywords = RENAMED_KEYWORDS.get(self.name)
        exec(code, vars(module), WrappingNamespace(module, keywords) if keywords else None)
        _add_old_names(module)


class MovedLoader:
    """Loads a path that is gone. It gives the very module that has replaced it, or else a copy of its names."""

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create an empty module."""

    def exec_module(self, module: ModuleType) -> None:
        old = module.__name__
        successors = [import_module(path) for path in _list_successors(old)]
        if not old.startswith("solvent."):
            warn(f"{old} is {successors[0].__name__} now", DeprecationWarning, stacklevel=2)
        is_package = hasattr(module, "__path__")
        if len(successors) == 1 and not is_package:
            sys.modules[old] = successors[0]
            return
        for successor in reversed(successors):
            for name in _list_names(successor):
                value = getattr(successor, name)
                # Today's submodule would hide the old one of that name, such as `ml.capture`.
                if not (is_package and isinstance(value, ModuleType)):
                    setattr(module, name, value)
        _add_old_names(module)

    def get_code(self, old: str) -> CodeType | None:
        """Return the module's code, so that ``python -m`` works with an old path."""
        spec = find_spec(_list_successors(old)[0])
        return spec.loader.get_code(spec.name) if spec and isinstance(spec.loader, SourceFileLoader) else None


def build_moved_spec(old: str, is_package: bool) -> ModuleSpec:
    """Return the spec of a path that is gone."""
    loader: Any = MovedLoader()  # no `importlib.abc.Loader`: importing that would slow every start
    return ModuleSpec(old, loader, is_package=is_package)


def new_name(old: str) -> str:
    """Return the path under which a module of 0.1.0, such as ``runtime.crypto``, imports today."""
    prefixed = f"solvent.{old}"
    successors = MOVED_MODULES.get(old) or MOVED_MODULES.get(prefixed, [])
    return successors[0] if len(successors) == 1 else prefixed


def _list_successors(old: str) -> list[str]:
    return MOVED_MODULES.get(old) or [new_name(old)]


def _list_names(module: ModuleType) -> list[str]:
    """Return a module's names, with the old ones and without those such as ``__file__``."""
    names = vars(module) | OLD_NAMES.get(module.__name__, {})
    return [name for name in names if not name.startswith("__")]


def _add_old_names(module: ModuleType) -> None:
    """Apply the rows of ``names.txt`` to a module whose code has run."""
    path = module.__name__
    variables = vars(module)
    for old, member in OLD_MEMBERS.get(path, {}).items():
        class_name, old_member = old.split(".")
        owner = variables[class_name]
        setattr(owner, old_member, vars(owner)[member])

    old_names = OLD_NAMES.get(path, {})
    for old, new in old_names.items():
        home, name = new.split(":")
        if home in sys.modules and name in vars(sys.modules[home]):
            variables[old] = vars(sys.modules[home])[name]
    if "__all__" in variables:
        variables["__all__"] = [*variables["__all__"], *old_names]
    if old_names.keys() - variables.keys() or path in SPLIT_MODULES or path in PARENTS:
        _add_lazy_names(module)


def _add_lazy_names(module: ModuleType) -> None:
    """Give a module a ``__getattr__`` for the old names that need an import, which could be slow or circular now."""
    path = module.__name__
    old_names = OLD_NAMES.get(path, {})
    own_getattr = vars(module).get("__getattr__")

    def find_name(name: str) -> Any:
        if name in old_names:
            home, new = old_names[name].split(":")
            return getattr(import_module(home), new)
        if name == "__all__" and old_names:  # without it, `import *` takes only the module's variables
            return [listed for listed in _list_names(module) if not listed.startswith("_")]
        if f"{path}.{name}" in MOVED_MODULES:
            return import_module(f"{path}.{name}")
        if not name.startswith("__"):  # tools ask every module for such names
            for successor in map(import_module, SPLIT_MODULES.get(path, ())):
                if name in _list_names(successor):
                    return getattr(successor, name)
        if own_getattr is not None:
            return own_getattr(name)
        raise AttributeError(f"module {path!r} has no attribute {name!r}")

    vars(module)["__getattr__"] = find_name
