"""Copies of the checkout, for tests that build or install Solvent."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from tests.support.tiers import ROOT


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
