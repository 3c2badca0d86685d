"""Where the submitter's side of a task lies on disk, and how a Python file becomes a bundle."""

from __future__ import annotations

import contextlib
import importlib.util
import json
import os
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from solvent.ml.capture.process import run_capture
from solvent.ml.submitter.errors import AlreadyCompiled, CaptureFailed
from solvent.ml.submitter.hosted import fetch_bundle
from solvent.ml.torch_version import warn_if_torch_is_untested
from solvent.places import data_path
from solvent.reach import PUBLIC_ONLY, Reach

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

    Source = Path | str | Bundle
    """A task file, a compiled folder or the URL of one, or a bundle that was made of any."""

ROOT = Path(__file__).parents[3]
"""What holds `solvent`: the checkout, or site-packages."""


def tasks_folder() -> Path:
    """Where submitted bundles are kept, one folder a task."""
    return data_path("tasks")


def capture(
    file: Path, folder: Path, steps: int | None = None, batch_size: int | None = None,
    archive: Mapping[str, Any] | None = None, shards: int = 1, figures: Sequence[str] = (),
) -> Bundle:  # fmt: skip
    """Run a task file in a process of its own and open the bundle it leaves. ``archive``: what is said beside a model
    archive, as `solvent.ml.capture.frontends.archives.Settings` has it. ``shards``: the bundle is that of one of so
    many who share each batch. ``figures``, such as lr=0.001, take the place of the file's own. Raises
    `CaptureFailed`."""
    for library in ("torch", "numpy"):
        if importlib.util.find_spec(library) is None:
            raise ModuleNotFoundError(f"no {library}", name=library)
    warn_if_torch_is_untested()  # here, because the child's output is shown only when it fails
    command = [str(folder)]
    command += ["--steps", str(steps)] if steps else []
    command += ["--batch-size", str(batch_size)] if batch_size else []
    command += ["--shards", str(shards)] if shards > 1 else []
    command += [word for figure in figures for word in ("--set", figure)]
    said = {name: value for name, value in (archive or {}).items() if value is not None}
    command += ["--archive", json.dumps(said)] if said else []
    if (reason := run_capture(file, command)) is not None:
        raise CaptureFailed(reason)
    from solvent.ml.training.bundle import Bundle

    return Bundle.open(folder)


def is_url(source: Source) -> bool:
    """Whether a task is to be read from below a URL."""
    return isinstance(source, str) and "://" in source


def open_task(
    source: Source, folder: Path, steps: int | None = None, batch_size: int | None = None,
    archive: Mapping[str, Any] | None = None, reach: Reach = PUBLIC_ONLY,
) -> Bundle:  # fmt: skip
    """The bundle in a folder or below a URL, or that of a Python file or archive, which is captured first. What has to
    be made or fetched for it goes into ``folder``. Raises `AlreadyCompiled`, `CaptureFailed` or `ClientError`."""
    from solvent.ml.training.bundle import Bundle

    if isinstance(source, str | Path) and not is_url(source) and not Path(source).is_dir():
        return capture(Path(source), folder, steps, batch_size, archive)
    if steps or batch_size or any(value is not None for value in (archive or {}).values()):
        raise AlreadyCompiled(
            "a compiled program is fixed; give the file that it was compiled from to change anything but `seed`"
        )
    if not isinstance(source, str | Path):
        return source
    return fetch_bundle(str(source), folder, reach) if is_url(source) else Bundle.open(Path(source))


def keep_bundle(bundle: Bundle, task: bytes) -> Bundle:
    """Copy a bundle to where `kept_bundle` looks for it."""
    from solvent.ml.training.bundle import Bundle

    folder = tasks_folder() / task.hex()
    folder.parent.mkdir(parents=True, exist_ok=True)
    shutil.copytree(bundle.folder, folder, copy_function=_share, dirs_exist_ok=True)
    return Bundle.open(folder)


def _share(source: str, target: str) -> None:
    """Copy a file. Parts of one training have the same files, which nobody writes to: they take the room of one. So do
    the weights that a compiled task brings, which may be large."""
    if Path(source).is_relative_to(tasks_folder()) or Path(source).name == "start.safetensors":
        with contextlib.suppress(OSError):  # the file system has no links, or the file is there already
            os.link(source, target)
            return
    shutil.copy2(source, target)


def kept_bundle(task: bytes) -> Bundle | None:
    """The bundle of a task that was submitted from this machine."""
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import ArtifactError

    try:
        return Bundle.open(tasks_folder() / task.hex())
    except ArtifactError:
        return None
