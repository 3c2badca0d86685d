"""Importing a package's submodules on first use, for code that must load without NumPy."""

from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType


def import_on_access(package: str) -> Callable[[str], ModuleType]:
    """Return a ``__getattr__`` for a package, which imports the submodule that is asked for."""

    def import_submodule(name: str) -> ModuleType:
        if name.startswith("_") or find_spec(f"{package}.{name}") is None:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return import_module(f"{package}.{name}")

    return import_submodule
