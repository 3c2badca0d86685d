"""Processes that can import only what one requirement installs, although more is installed."""

from __future__ import annotations

import os
from importlib import metadata
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name


def list_distributions(requirement: str) -> set[str]:
    """Return the installed distributions that a requirement needs, directly or indirectly."""
    visited = set()
    waiting = [Requirement(requirement)]
    while waiting:
        needed = waiting.pop()
        name = canonicalize_name(needed.name)
        for extra in ("", *needed.extras):
            if (name, extra) in visited:
                continue
            visited.add((name, extra))
            for dependency in map(Requirement, metadata.requires(name) or ()):
                if dependency.marker is None or dependency.marker.evaluate({"extra": extra}):
                    waiting.append(dependency)
    return {name for name, _ in visited}


def hide_other_packages(requirement: str, folder: Path) -> dict[str, str]:
    """Return an environment whose Python processes find only the packages of a requirement. It needs a new folder."""
    kept = list_distributions(requirement)
    hidden = []
    for module, distributions in metadata.packages_distributions().items():
        if kept.isdisjoint(map(canonicalize_name, distributions)):
            hidden.append(module)
    assert "pytest" in hidden
    folder.mkdir()
    (folder / "sitecustomize.py").write_text(f"import sys\nsys.modules.update(dict.fromkeys({hidden!r}))\n")
    return {**os.environ, "PYTHONPATH": str(folder)}
