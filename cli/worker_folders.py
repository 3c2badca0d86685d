"""Workers' folders as commands see them: ``WORK_DIR/ROLE/ACCOUNT``, each with the lock that a running worker holds."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from solvent.machine.file_locks import is_locked, lock_file

WORKERS = "workers"
"""The work directory in the user's data directory, and in that of a chain which runs its own workers."""
ROLES = ("solver", "verifier", "whistleblower")
LOCK = "lock"


def list_worker_folders(work_dir: Path) -> list[Path]:
    """List the folders of the workers that have run with this ``--work-dir``."""
    return [lock.parent for role in ROLES for lock in sorted(work_dir.glob(f"{role}/*/{LOCK}"))]


def is_worker_running(worker_folder: Path) -> bool:
    """Return whether a worker has its folder's lock. Unlike `locking`, asking gets no starting worker refused."""
    return is_locked(worker_folder / LOCK)


@contextmanager
def locking(worker_folder: Path) -> Iterator[bool]:
    """Keep a worker from starting in this block, and yield whether it is stopped."""
    with (worker_folder / LOCK).open() as lock:
        try:
            lock_file(lock)
        except BlockingIOError:
            yield False
        else:
            yield True
