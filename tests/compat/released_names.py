"""The module paths and names that must keep importing, and which of them do not.

A release's ``names.txt`` has a line for each of its modules. It lists only the names that are public, or that
`solvent.compat` already serves. Any other name is internal, and may change. Releases after 0.5.0 need no such file,
since their recorded surface has the module paths too.
"""

from __future__ import annotations

from collections.abc import Iterator
from importlib import import_module
from inspect import getattr_static, isfunction, signature
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from solvent.compat.keywords import REMOVED
from solvent.compat.tables import ANY_NAME, read_rows

DATA = Path(__file__).with_name("data")
VERSIONS = sorted(file.parent.name for file in DATA.glob("*/names.txt"))
DELETED = ("chain.grandpa.verify", "p2p.memory_host")
"""Released modules that only tests used, and that no document offered."""
NEED_TRANSFORMERS = (
    "solvent.ml.capture.frontends.trainers.hugging_face",
    "solvent.ml.capture.frontends.trainers.libraries.hugging_face",
    "solvent.ml.harness",
)
NEED_DASK = ("solvent.ml.workers.cluster", "solvent.cli.worker.cluster")
"""How the names of modules begin that only tests/finetuning and tests/cluster can import."""


def read_names(version: str) -> dict[str, list[str]]:
    """Return the names of each module of a release, but for the deleted modules."""
    rows = map(str.split, (DATA / version / "names.txt").read_text(encoding="utf-8").splitlines())
    return {module: names for module, *names in rows if module.removeprefix("solvent.") not in DELETED}


def list_lost_names(only: tuple[str, ...] = ("solvent",), without: tuple[str, ...] = ()) -> list[str]:
    """Return the names that the releases' modules no longer have. ``only`` and ``without`` select modules by prefix."""
    released = [row for version in VERSIONS for row in read_names(version).items()]
    selected = [
        (module, names) for module, names in released if module.startswith(only) and not module.startswith(without)
    ]
    assert selected, f"no release has modules in {only}"
    lost = []
    for module, names in selected:
        imported = import_module(module)
        lost += [f"{module}:{name}" for name in names if not hasattr(imported, name)]
    return lost


def find_ineffective_rows(only: tuple[str, ...] = ("solvent",), without: tuple[str, ...] = ()) -> Iterator[str]:
    """Yield the rows of `solvent.compat` that do not do what they say. Selects modules as `list_lost_names` does."""
    checks = {"modules.txt": _is_path_kept, "names.txt": _is_name_kept, "keywords.txt": _is_keyword_kept}
    for table, is_kept in checks.items():
        for old, new in read_rows(table):
            if old.startswith(only) and not old.startswith(without) and not is_kept(old, new):
                yield f"{table}: {old} -> {new}"


def _is_path_kept(old: str, new: str) -> bool:
    module = import_module(old)
    if " " in new or hasattr(module, "__path__"):
        return _has_names_of(old, new)
    return module is import_module(new)


def _has_names_of(old: str, successors: str) -> bool:
    module = import_module(old)
    variables = [item for path in successors.split() for item in vars(import_module(path)).items()]
    return all(hasattr(module, name) for name, value in variables if callable(value) and not name.startswith("_"))


def _is_name_kept(old: str, new: str) -> bool:
    module, name = old.split(":")
    if name == ANY_NAME:
        return _has_names_of(module, new)
    if "." in name:
        owner, _, member = old.rpartition(".")
        new_member = new.removeprefix(f"{owner}.")
        return getattr_static(resolve_name(owner), member) is getattr_static(resolve_name(owner), new_member)
    starred: dict[str, Any] = {}
    exec(f"from {module} import *", starred)
    return resolve_name(old) is resolve_name(new) is starred[name]


def _is_keyword_kept(old: str, new: str) -> bool:
    path, keyword = old.removesuffix(")").split("(")
    function = resolve_name(path)
    if keyword == REMOVED:
        files = {method.__code__.co_filename for method in filter(isfunction, vars(function).values())}
        return resolve_name(new).__code__.co_filename in files
    parameters = signature(function).parameters
    return get_renames(function).get(keyword) == new and new in parameters and keyword not in parameters


def get_renames(function: Any) -> dict[str, str]:
    """Return the old keywords that a function or class really accepts: a row of the table may have had no effect."""
    if isinstance(function, type):
        function = function.__new__ if issubclass(function, tuple) else function.__init__
    return getattr(function, "released_keywords", {})
