"""The module-level names of a release, documented or not, and which of them no longer import.

Each line of a release's ``names.txt`` has a module, and the names without a leading underscore that it defined.
"""

from __future__ import annotations

from importlib import import_module
from pathlib import Path

DATA = Path(__file__).with_name("data")
DELETED = ("chain.grandpa.verify", "p2p.memory_host")
"""Released modules that only tests used, and that no document offered."""
NEED_TRANSFORMERS = ("solvent.ml.capture.frontends.trainers.hugging_face",)
NEED_DASK = ("solvent.ml.workers.cluster", "solvent.cli.worker.cluster")
"""How the names of modules begin that only tests/finetuning and tests/cluster can import."""


def read_names(version: str) -> dict[str, list[str]]:
    """Return the names of each module of a release, but for the deleted modules."""
    rows = map(str.split, (DATA / version / "names.txt").read_text(encoding="utf-8").splitlines())
    return {module: names for module, *names in rows if module.removeprefix("solvent.") not in DELETED}


def list_lost_names(version: str, only: tuple[str, ...] = ("solvent",), without: tuple[str, ...] = ()) -> list[str]:
    """Return the names that a release's modules no longer have. ``only`` and ``without`` select modules by prefix."""
    released = read_names(version)
    selected = [module for module in released if module.startswith(only) and not module.startswith(without)]
    assert selected, f"release {version} has no modules in {only}"
    lost = []
    for module in selected:
        imported = import_module(module)
        lost += [f"{module}.{name}" for name in released[module] if not hasattr(imported, name)]
    return lost
