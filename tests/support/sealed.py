"""Past releases from this repository's history, and a sealed draft for tests of the next one."""

from __future__ import annotations

import subprocess
from functools import cache
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Any

import pytest

from solvent.runtime import releases
from solvent.runtime.releases import archives

ROOT = Path(__file__).resolve().parents[2]
COMMITS = {"0.1.0": "46e6386", "0.2.0": "96a1637"}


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


def pretend_sealed(version: int, folder: Path, patches: pytest.MonkeyPatch) -> None:
    """Let this process have the draft as that sealed version, unless the version is sealed already."""
    if version in releases.DIGESTS:
        return
    path, real_path = folder / f"v{version}.zip", archives.archive_path
    patches.setitem(releases.DIGESTS, version, _archive_draft(version, path))
    patches.setattr(archives, "archive_path", lambda one: path if one == version else real_path(one))
    patches.setattr(releases, "__path__", [*releases.__path__, str(path)])
    with pytest.MonkeyPatch.context() as briefly:
        briefly.setenv("XDG_CACHE_HOME", str(folder))
        archives.import_sealed(version, "executive")


@cache
def _archive_draft(version: int, path: Path) -> str:
    sources = sealing().build_sources(ROOT / "runtime", version)
    path.write_bytes(sealing().pack(sources))
    return archives.digest_of(sources)
