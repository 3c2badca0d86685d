"""The start-up hook that offers the top-level packages of release 0.1.0, such as ``runtime``.

A program may import those without importing `solvent`. So an installation has a copy of this file beside the package,
``_solvent_moved.py``, which ``solvent.pth`` imports in every program of the environment. That is why it loads no other
module until it knows that a name is Solvent's. Up to 0.6.0, ``solvent.pth`` called `find` in this module.
"""

# Python has loaded `os` when it starts, but not `pathlib` or `typing`.
# ruff: noqa: PTH110, PTH112, PTH118

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec

_OLD_PACKAGES = ("runtime", "chain", "p2p", "rpc", "node", "ml", "cli", "bench", "examples")
_MODULE_SUFFIXES = (".py", ".pyc", ".so", ".pyd")
_TABLE = "compat/modules.txt"


class SolventsOldNames:
    """The finder that ``solvent.pth`` puts on `sys.meta_path`."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        return find(name, path) if name.partition(".")[0] in _OLD_PACKAGES else None


FINDER = SolventsOldNames.__name__
"""The finder may be there twice: Python reads the ``.pth`` files of a virtual environment more than once."""


def find(old: str, path: Sequence[str] | None) -> ModuleSpec | None:
    """Return the spec for a module name of 0.1.0, unless the program has its own module or package of that name."""
    theirs = _ask_later_finders(old, path)
    if theirs and not is_ours(theirs):
        return None
    package, _, submodule = old.partition(".")
    if submodule and _is_programs_package(package):
        return None
    folder = _locate_solvent()
    if folder is None:
        return None
    if _is_before_0_6(folder):  # another copy comes first on the path, and has its own table of names
        from importlib import import_module

        spec: ModuleSpec | None = import_module("solvent.moved").find(old, path)
        return spec

    from importlib.util import find_spec

    from solvent.compat.importer import build_moved_spec, new_name

    new = find_spec(new_name(old))
    return build_moved_spec(old, is_package=new.submodule_search_locations is not None) if new else None


def is_ours(spec: ModuleSpec) -> bool:
    """Return whether a spec is a folder of the checkout that `solvent` links to."""
    folder = _locate_solvent()
    if folder is None or spec.origin is None:
        return False
    linked = os.path.join(folder, spec.name, "__init__.py")
    return os.path.realpath(linked) == os.path.realpath(spec.origin)


def _ask_later_finders(name: str, path: Sequence[str] | None) -> ModuleSpec | None:
    """Return what Python would find without this hook. An earlier finder has declined, or is asking the hook itself."""
    after_hooks = [index + 1 for index, finder in enumerate(sys.meta_path) if getattr(finder, "__name__", "") == FINDER]
    for finder in sys.meta_path[max(after_hooks, default=0) :]:
        # Python 3.11 still accepts finders that have only `find_module`.
        if hasattr(finder, "find_spec") and (spec := finder.find_spec(name, path, None)):
            return spec
    return None


def _locate_solvent() -> str | None:
    """Return Solvent's folder without importing it; None if the program has a `solvent` of its own."""
    spec = _get_loaded_spec("solvent") or _ask_later_finders("solvent", None)
    if spec is None or not spec.submodule_search_locations:
        return None
    folder = spec.submodule_search_locations[0]
    return folder if _has_file(folder, _TABLE) or _is_before_0_6(folder) else None


def _is_before_0_6(folder: str) -> bool:
    """Return whether a folder is the package of a release from 0.2.0 to 0.5.0."""
    return _has_file(folder, "moved.py") and _has_file(folder, "runtime/codec.py") and not _has_file(folder, _TABLE)


def _has_file(folder: str, name: str) -> bool:
    return os.path.exists(os.path.join(folder, name))


def _is_programs_package(name: str) -> bool:
    """Return whether an imported package is the program's own.

    Python takes any folder for a namespace package. One without modules, such as a node's data, hid nothing of 0.1.0.
    """
    spec = _get_loaded_spec(name)
    if spec is None:  # made by hand
        return name in sys.modules
    if type(spec.loader).__name__ == "NamespaceLoader":
        return not all(map(_is_data_folder, spec.submodule_search_locations or ()))
    return type(spec.loader).__module__ not in ("solvent.compat.importer", "solvent.moved")  # the latter up to 0.5.0


def _is_data_folder(path: str) -> bool:
    names = (name for _, _, files in os.walk(path) for name in files)
    return os.path.isdir(path) and not any(name.endswith(_MODULE_SUFFIXES) for name in names)


def _get_loaded_spec(name: str) -> ModuleSpec | None:
    return getattr(sys.modules.get(name), "__spec__", None)
