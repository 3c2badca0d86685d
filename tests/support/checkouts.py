"""Copies of the checkout, for tests that build or install Solvent."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.tiers import ROOT

BUILD = "import sys; from setuptools import build_meta; print(getattr(build_meta, sys.argv[1])(sys.argv[2]))"


def tracked_files() -> list[str]:
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, text=True, check=True)
    return [name for name in listed.stdout.split("\0") if name and (ROOT / name).exists()]


def copy_checkout(folder: Path, has_links: bool = True) -> Path:
    """Copy the tracked files as they are. Unless it ``has_links``, a link becomes a text, as in Git for Windows."""
    for name in tracked_files():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        if not has_links and (ROOT / name).is_symlink():
            (folder / name).write_text(str((ROOT / name).readlink()), "utf-8")
        else:
            shutil.copy2(ROOT / name, folder / name, follow_symlinks=False)
    return folder


def build(folder: Path, what: str, out: Path) -> Path:
    """Let setuptools build in a folder, without compiled kernels; what it says is shown when it fails."""
    environment = {**os.environ, "SOLVENT_WITHOUT_KERNELS": "1"}
    command = [sys.executable, "-c", BUILD, what, str(out)]
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    return out / done.stdout.split()[-1]
