"""Copies of the built site whose Python package has other files."""

from __future__ import annotations

import shutil
import tarfile
from collections.abc import Mapping
from pathlib import Path

from web.builder.engine import write_archive

PACKAGE = "engine/solvent.bin"
KERNELS = "solvent/ml/exact/kernels.wasm"


def read_package(site: Path) -> dict[str, bytes]:
    with tarfile.open(site / PACKAGE) as archive:
        return {member.name: archive.extractfile(member).read() for member in archive}


def copy_site(site: Path, target: Path, files: Mapping[str, bytes]) -> Path:
    """Copy a site, and add or replace files of its ``site-packages``."""
    shutil.copytree(site, target, dirs_exist_ok=True)
    write_archive(target / PACKAGE, read_package(site) | files)
    return target
