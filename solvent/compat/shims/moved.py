"""The tables that `solvent.moved` had up to 0.5.0, in their layouts and with today's rows."""

from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any

from solvent.compat.importer import Finder, MovedLoader
from solvent.compat.tables import MOVED_MODULES, SPLIT_MODULES


def _build_rows(moves: Mapping[str, str], prefix: str = "") -> tuple[tuple[str, str, str], ...]:
    """Return (old package, new package without ``prefix``, ``old module:new module``) for each move."""
    rows = []
    for old, new in moves.items():
        old_package, _, old_module = old.rpartition(".")
        new_package, _, new_module = new.removeprefix(prefix).rpartition(".")
        rows.append((old_package, new_package, f"{old_module}:{new_module}"))
    return tuple(rows)


MOVED = {old: new[0] for old, new in MOVED_MODULES.items() if not old.startswith("solvent.")}
SINCE_0_2 = {old: " ".join(new) for old, new in (MOVED_MODULES | SPLIT_MODULES).items() if old not in MOVED}
SINCE_0_4 = {old: new[0] for old, new in MOVED_MODULES.items() if old not in MOVED and len(new) == 1}
ROWS = _build_rows(MOVED, prefix="solvent.")
ROWS_SINCE_0_2 = _build_rows(SINCE_0_4)


class MovedModules(Finder, MovedLoader):
    """Finds and loads the paths that are gone."""


def forward(old: str) -> Callable[[str], Any]:
    """Return a ``__getattr__`` that gives the names of a module of an earlier release."""

    def find_name(name: str) -> Any:
        if old not in SINCE_0_2 or name.startswith("__"):
            raise AttributeError(f"module {old!r} has no attribute {name!r}")
        return getattr(import_module(old), name)

    return find_name
