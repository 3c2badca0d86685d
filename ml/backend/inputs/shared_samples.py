"""Storing a dataset once, however many of this machine's tasks use it.

Equal files become hard links to one. So every folder still has all its files, and the space is freed with the last
folder that uses them. No file in these folders is written in place.
"""

from __future__ import annotations

import filecmp
import glob
import os
from contextlib import suppress
from pathlib import Path

from solvent.machine.atomic_files import replacing
from solvent.machine.directories import data_path
from solvent.ml import training
from solvent.ml.progress import stage

BUNDLE_FOLDERS = ("tasks/*", "runs/*/model-*")
"""Where bundles are, below the data directory."""


@stage("storing the data")
def share_samples(folder: Path) -> None:
    """Link a stored bundle's training and test samples to those of any other that has the same bytes."""
    for name in (training.bundle.DATA_FILE, training.bundle.TEST_FILE):
        with suppress(OSError):  # it has no such file, or the file system has no links
            twin = _find_twin(folder / name)
            if twin is not None:
                _replace_with_link(folder / name, twin)


def _find_twin(path: Path) -> Path | None:
    """Return a separate copy of a file; None if there is none."""
    root = data_path("")
    own = path.stat()
    compared = {own.st_ino}
    for pattern in BUNDLE_FOLDERS:
        # Unlike Path.glob in Python 3.11, this skips a run that is discarded meanwhile.
        for name in glob.glob(f"{pattern}/{path.name}", root_dir=root):  # noqa: PTH207
            other = root / name
            with suppress(OSError):
                status = other.stat()
                if status.st_size != own.st_size or status.st_ino in compared:
                    continue
                compared.add(status.st_ino)
                if filecmp.cmp(path, other, shallow=False):
                    return other
    return None


def _replace_with_link(path: Path, twin: Path) -> None:
    with replacing(path) as link:
        os.link(twin, link)
