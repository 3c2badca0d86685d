"""Past releases from this repository's history, and the script that seals the next one."""

from __future__ import annotations

import os
import subprocess
from functools import cache
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Any

import pytest

from solvent.runtime.releases import DRAFT_VARIABLE
from solvent.runtime.releases.versions import DRAFT_NAME_VARIABLE

ROOT = Path(__file__).resolve().parents[2]
ALL_COMMITS = {
    "0.1.0": "46e6386",
    "0.2.0": "96a1637",
    "0.4.0": "194f409",
    "0.5.0": "a011290",
    "0.6.0": "d5a0c8d",
    "0.6.1": "1263199",
    "0.7.0": "f723c05",
}
"""Every release, oldest first. What any of them stored must open."""
LAST_RELEASE = list(ALL_COMMITS)[-1]
"""The only release whose programs, nodes and workers must work with this build."""


def unpack_release(name: str, folder: Path, *paths: str) -> Path:
    """Write the sources of a release, or some paths of it, into a new folder."""
    commit = ALL_COMMITS[name]
    packed = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, capture_output=True, check=False)
    if packed.returncode != 0:
        pytest.skip(f"this copy of the repository lacks commit {commit}, the release {name}")
    folder.mkdir()
    subprocess.run(["tar", "-x", "-C", str(folder)], input=packed.stdout, check=True)
    return folder


def release_environment(folder: Path) -> dict[str, str]:
    """The environment of a process of an unpacked release. It lacks the variables of the draft, with which the release
    would take this build's draft for its own, instead of for a runtime that it does not know."""
    inherited = {name: value for name, value in os.environ.items() if name not in (DRAFT_VARIABLE, DRAFT_NAME_VARIABLE)}
    return inherited | {"PYTHONPATH": str(folder)}


@cache
def sealing() -> Any:
    """The script behind ``./run seal``, as a module."""
    spec = spec_from_file_location("seal_rules", ROOT / "deploy" / "seal_rules.py")
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
