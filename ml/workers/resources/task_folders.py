"""A worker's folder for one task, and the two notes in it that say what may be deleted.

The note `DOWNLOADS` lists the downloads that the task uses, which it may share with other tasks. The note `ENDED` is
written once nobody can demand anything of the task (`solvent.ml.workers.service.retention`). A folder without it must
be taken for that of an open task, on which a bond depends.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from solvent.machine.atomic_files import write_atomically
from solvent.runtime.codec import Hash, Record, decode, encode
from solvent.runtime.errors import CodecError

DOWNLOADS = "downloads.note"
ENDED = "ended.note"
KEY_FILE = "keys"
"""The file in a private task's folder that has its keys."""
CHECKPOINTS = "step-*.safetensors"
_TASK_ID = re.compile("[0-9a-f]{64}")


class TaskDownloads(Record):
    """The blobs that a worker downloads for a task.

    :param reusable: Samples and weights, which a later task may use too.
    :param single_use: The trained tensors of the task that this one continues.
    """

    reusable: tuple[Hash, ...]
    single_use: tuple[Hash, ...]


def list_task_folders(worker_folder: Path) -> list[Path]:
    """List the folders of a worker's tasks."""
    return sorted(path for path in worker_folder.glob("?" * 64) if _TASK_ID.fullmatch(path.name) and path.is_dir())


def open_task_folder(folder: Path, downloads: TaskDownloads) -> None:
    """Note a task's downloads. Its folder is then that of an open task, even if an earlier one had the same id."""
    (folder / ENDED).unlink(missing_ok=True)
    # Not synced: a damaged note only keeps downloads longer.
    write_atomically(folder / DOWNLOADS, encode(downloads), is_synced=False)


def read_end_time(folder: Path) -> float | None:
    """Return when a task's folder was closed, in seconds since 1970; None if the task may be open."""
    try:
        return (folder / ENDED).stat().st_mtime
    except FileNotFoundError:
        return None


def read_downloads(folder: Path) -> TaskDownloads | None:
    """Return a task's downloads; None if they are unknown."""
    try:
        downloads: TaskDownloads = decode((folder / DOWNLOADS).read_bytes(), TaskDownloads)
    except (OSError, CodecError):
        return None
    return downloads


def list_used_downloads(folders: Iterable[Path]) -> set[str] | None:
    """Return the names of the downloads that are kept for these tasks; None if an open task may use any."""
    roots: set[bytes] = set()
    for folder in folders:
        downloads = read_downloads(folder)
        is_open = read_end_time(folder) is None
        if downloads is None:
            if is_open:
                return None
            continue
        roots.update(downloads.reusable)
        if is_open:
            roots.update(downloads.single_use)
    return {root.hex() for root in roots}


def close_task_folder(folder: Path, kept: Collection[str]) -> int:
    """Delete the files of a task that has ended, except those named in ``kept``. Return the bytes freed."""
    # The keys stay with a private state, since they are what marks it as private (`own_start`).
    staying = {DOWNLOADS, *kept, KEY_FILE} if kept else {DOWNLOADS}
    freed = delete_files(path for path in _list_files(folder) if path.name not in staying)
    write_atomically(folder / ENDED, b"", is_synced=False)
    return freed


def delete_task_folder(folder: Path) -> int:
    """Delete a task's folder, and return the bytes freed."""
    freed = delete_files(_list_files(folder))
    with suppress(FileNotFoundError):
        folder.rmdir()
    return freed


def delete_files(paths: Iterable[Path]) -> int:
    """Delete files that others may be deleting too, and return the bytes freed. A file with another link frees none."""
    freed = 0
    for path in paths:
        with suppress(FileNotFoundError):
            status = path.lstat()
            path.unlink()
            if status.st_nlink == 1:
                freed += status.st_size
    return freed


def _list_files(folder: Path) -> list[Path]:
    """List a folder's files in an order of deletion that may be interrupted: checkpoints first, and `ENDED` last."""
    return sorted(folder.glob("*"), key=lambda path: (not path.match(CHECKPOINTS), path.name == ENDED))
