"""The entry point of ``solvent.pth``, which offers the top-level packages of release 0.1.0, such as ``runtime``.

A program may import those without importing `solvent`, so that file passes their nine names to `find` from the start of
the interpreter. Installed copies of it name this module. `solvent.compat.importer` does the loading.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from pathlib import Path

from solvent.compat.importer import build_moved_spec, new_name

FINDER = "SolventsOldNames"
"""The class that ``solvent.pth`` makes. It may exist twice: a virtual environment can have two names for a folder."""


def find(old: str, path: Sequence[str] | None) -> ModuleSpec | None:
    """Return the spec for a module name of 0.1.0, unless another package provides that name."""
    others = (finder.find_spec(old, path) for finder in sys.meta_path if getattr(finder, "__name__", "") != FINDER)
    theirs = next((spec for spec in others if spec), None)
    if theirs and not is_ours(theirs):
        return None
    package = sys.modules.get(old.rpartition(".")[0])
    if not theirs and path and getattr(package, "__file__", None):
        return None  # somebody else's package, which has no such module
    new = find_spec(new_name(old))
    return build_moved_spec(old, is_package=new.submodule_search_locations is not None) if new else None


def is_ours(spec: ModuleSpec) -> bool:
    """Return whether a spec is a folder of the checkout that `solvent` links to."""
    linked = Path(__file__).parent / spec.name / "__init__.py"
    return spec.has_location and linked.exists() and linked.samefile(str(spec.origin))
