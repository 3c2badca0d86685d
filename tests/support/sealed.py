"""Past releases from this repository's history, and the script that seals the next one."""

from __future__ import annotations

import subprocess
from functools import cache
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[2]
COMMITS = {"0.1.0": "46e6386", "0.2.0": "96a1637", "0.4.0": "194f409"}


def unpack_release(name: str, folder: Path, *paths: str) -> Path:
    """Write the sources of a release, or some paths of it, into a new folder."""
    packed = subprocess.run(["git", "archive", COMMITS[name], *paths], cwd=ROOT, capture_output=True, check=False)
    if packed.returncode != 0:
        pytest.skip(f"this copy of the repository lacks commit {COMMITS[name]}, the release {name}")
    folder.mkdir()
    subprocess.run(["tar", "-x", "-C", str(folder)], input=packed.stdout, check=True)
    return folder


@cache
def sealing() -> Any:
    """The script behind ``./run seal``, as a module."""
    spec = spec_from_file_location("seal_rules", ROOT / "deploy" / "seal_rules.py")
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
