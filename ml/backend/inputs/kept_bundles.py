"""The compiled tasks that this machine keeps, and copying one."""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from solvent.machine.directories import data_path
from solvent.ml import training
from solvent.ml.backend.inputs.shared_samples import share_samples
from solvent.ml.progress import stage

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

    Source = Path | str | Bundle
    """A task file, a compiled folder or the URL of one, or a bundle that was made of any."""


def tasks_folder() -> Path:
    """Return the directory of submitted bundles, which has one folder per task."""
    return data_path("tasks")


def keep_bundle(bundle: Bundle, task_id: bytes) -> Bundle:
    """Copy a bundle to where `kept_bundle` looks for it."""
    folder = tasks_folder() / task_id.hex()
    if _is_own(bundle.folder):  # the task's files will be links to these
        share_samples(bundle.folder)
        copy_bundle(bundle, folder)
    else:
        copy_bundle(bundle, folder)
        share_samples(folder)
    return training.bundle.Bundle.open(folder)


def kept_bundle(task_id: bytes) -> Bundle | None:
    """Return the bundle of a task that was submitted from this machine."""
    try:
        return training.bundle.Bundle.open(tasks_folder() / task_id.hex())
    except training.tensors.ArtifactError:
        return None


def copy_bundle(bundle: Bundle, folder: Path, ignored: Sequence[str] = ()) -> None:
    """Copy or link a bundle's files into a folder, except those with the ``ignored`` names."""
    ignore = shutil.ignore_patterns(*ignored)
    with stage("copying the task"):
        shutil.copytree(bundle.folder, folder, ignore=ignore, copy_function=_link_or_copy, dirs_exist_ok=True)


def _is_own(path: Path) -> bool:
    """Return whether a path is in Solvent's data directory, where no file is written in place."""
    return path.is_relative_to(tasks_folder().parent)


def _link_or_copy(source: str, target: str) -> None:
    """Hard-link uploaded weights and the files of Solvent's own folders; copy any other file."""
    Path(target).unlink(missing_ok=True)
    if _is_own(Path(source)) or Path(source).name == "start.safetensors":
        with contextlib.suppress(OSError):  # the file system has no links
            os.link(source, target)
            return
    shutil.copy2(source, target)
