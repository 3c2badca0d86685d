"""What Solvent has stored on this machine, by role, for ``solvent cache list``. Each file is counted once."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from solvent.cli.chains import has_database
from solvent.cli.node.temporary_chains import list_temporary_chains
from solvent.cli.worker_folders import WORKERS, is_worker_running, list_worker_folders
from solvent.machine.directories import cache_path, data_path
from solvent.machine.sizes import measure_files, measure_size
from solvent.ml import training
from solvent.ml.backend.inputs.cache_holds import read_limit
from solvent.ml.live.journal_folders import journals_folder
from solvent.ml.local.saved_states import states_folder
from solvent.ml.submitter.engine.cache_limit import list_weights
from solvent.ml.workers.resources.limits import BLOBS
from solvent.ml.workers.resources.task_folders import CHECKPOINTS, list_task_folders, list_used_downloads, read_end_time

SUBMITTER_FOLDERS = ("tasks", "runs", "workloads", "verify", "replaced", "results", "evidence")
"""What a submitter keeps in the data directory, besides its cache of weights."""
DEPTHS = ("", "*/", "*/*/")
"""How deep below a folder chains and work directories are looked for."""


@dataclass(frozen=True)
class Stored:
    """The files of one kind in a folder.

    :param needed: How many of the bytes no ``solvent cache prune`` would delete now.
    :param limit: The most bytes, if this machine's settings say.
    """

    role: str
    kind: str
    folder: Path
    files: int
    bytes: int
    needed: int
    limit: int | None = None


def find_work_dirs(work_dir: Path | None) -> list[Path]:
    """Return the work directories in ``work_dir``, which may be one itself, or else in the user's data directory."""
    if work_dir is None:
        return _find_below(data_path(""), WORKERS)
    return [work_dir, *_find_below(work_dir, WORKERS)]


def list_stored(work_dir: Path | None) -> list[Stored]:
    """List all that is stored; with a ``work_dir``, only the submitter's files, and the workers and chain there."""
    data = data_path("")
    stored = [_describe_weights(), *_describe_states()]
    counted: set[tuple[int, int]] = set()  # tasks and runs share files by hard links
    for name in SUBMITTER_FOLDERS:
        stored += _describe("submitter", name, data / name, counted=counted)
    if work_dir is not None:
        work_dirs = find_work_dirs(work_dir)
        chains = dict.fromkeys(folder.absolute().parent for folder in work_dirs)
        return stored + _describe_network(work_dirs, filter(has_database, chains))

    for root in (data, *list_temporary_chains()):
        stored += _describe_network(_find_below(root, WORKERS), _find_chains(root))
    listed = {entry.folder.absolute() for entry in stored}
    stored += _describe("other", "compiled code", cache_path(""))
    stored += _describe("other", "keys and the rest", data, listed)
    return stored


def _describe_network(work_dirs: Iterable[Path], chains: Iterable[Path]) -> list[Stored]:
    stored: list[Stored] = []
    for work_dir in work_dirs:
        for worker_folder in list_worker_folders(work_dir):
            stored += _describe_worker(worker_folder)
    for chain in chains:
        stored += _describe("node", "blobs", chain / "blobs")
        stored += _describe("node", "database", chain / "db")
        stored += _describe("node", "index", chain / "index")
    return stored


def _find_below(root: Path, name: str) -> list[Path]:
    return [path for depth in DEPTHS for path in sorted(root.glob(f"{depth}{name}"))]


def _find_chains(root: Path) -> list[Path]:
    return [database.parent for database in _find_below(root, "db") if has_database(database.parent)]


def _describe_weights() -> Stored:
    cached = list_weights()
    size = sum(file.size for file in cached)
    needed = sum(file.size for file in cached if file.is_needed)
    folder = training.weights.weight_cache.cache_folder()
    return Stored("submitter", "weights", folder, len(cached), size, needed, read_limit())


def _describe_states() -> Iterator[Stored]:
    for kind, folder in (("states", states_folder()), ("recordings", journals_folder())):
        for stored in _describe("submitter", kind, folder):
            yield replace(stored, needed=0, limit=read_limit())


def _describe_worker(folder: Path) -> Iterator[Stored]:
    role = folder.parent.name
    task_folders = list_task_folders(folder)
    ended = [task_folder for task_folder in task_folders if read_end_time(task_folder) is not None]
    with_final_state = [task_folder for task_folder in ended if any(task_folder.glob(CHECKPOINTS))]
    if task_folders:
        listed_apart = {path.absolute() for path in (folder / BLOBS, *with_final_state)}
        yield from _describe(role, "checkpoints", folder, listed_apart)
    if with_final_state:
        sizes = [size for task_folder in with_final_state for size in measure_files(task_folder)]
        yield Stored(role, "final states", folder, len(sizes), sum(sizes), needed=0)
    if (folder / BLOBS).is_dir():
        unused = [] if is_worker_running(folder) else list_unused_downloads(folder, set(task_folders) - set(ended))
        sizes = measure_files(folder / BLOBS)
        needed = sum(sizes) - sum(measure_size(path) for path in unused)
        yield Stored(role, "downloads", folder / BLOBS, len(sizes), sum(sizes), needed)


def list_unused_downloads(worker_folder: Path, open_tasks: Iterable[Path]) -> list[Path]:
    """List the downloads of a stopped worker that none of the tasks with these folders can need."""
    used = list_used_downloads(open_tasks)
    if used is None:
        return []
    return [path for path in (worker_folder / BLOBS).glob("*") if path.name not in used]


def _describe(
    role: str, kind: str, folder: Path, left_out: Collection[Path] = (), counted: set[tuple[int, int]] | None = None
) -> Iterator[Stored]:
    """Describe the files that are not pruned in a folder, if it has any outside of the folders ``left_out``.

    :param counted: The devices and inodes of the files whose bytes are counted already. These files are added.
    """
    counted = set() if counted is None else counted
    sizes = []
    for parent, subfolders, names in os.walk(folder.absolute()):
        subfolders[:] = [name for name in subfolders if Path(parent, name) not in left_out]
        for name in names:
            with suppress(FileNotFoundError, NotADirectoryError):  # another process has deleted it
                status = Path(parent, name).lstat()
                inode = (status.st_dev, status.st_ino)
                sizes.append(0 if inode in counted else status.st_size)
                counted.add(inode)
    if sizes:
        yield Stored(role, kind, folder, len(sizes), sum(sizes), needed=sum(sizes))
