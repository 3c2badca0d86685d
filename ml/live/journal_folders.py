"""The folders of live trainings' journals in Solvent's data directory. A running training locks its own."""

from __future__ import annotations

import secrets
import shutil
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import IO, NamedTuple

from solvent.machine.directories import data_path
from solvent.machine.file_locks import lock_file
from solvent.machine.sizes import measure_size
from solvent.ml.local.saved_states import SavedStates, states_folder

MANIFEST_FILE = "manifest.json"
"""Describes the part of a journal that was saved. A folder without it cannot be resumed."""
LOCK_FILE = "lock"
ABANDONED_SECONDS = 7 * 24 * 3600
"""Without locks, a journal counts as in use until it has not been written for so long."""

_held: set[Path] = set()
"""The journals of this process. A lock that is not inherited excludes only other processes."""
_guard = threading.Lock()


class Lock(NamedTuple):
    """The exclusive use of a journal."""

    folder: Path
    file: IO[bytes]
    is_enforced: bool
    """False if the file system has no locks. Another process may then use the journal too."""

    def release(self) -> None:
        """Let others use the journal."""
        self.file.close()
        _held.discard(self.folder)


def journals_folder() -> Path:
    """Return the directory with a folder for each live training."""
    return data_path("recordings")


def create_folder() -> tuple[Path, Lock]:
    """Return a new folder that only this user can read, and its lock."""
    folder = journals_folder() / secrets.token_hex(16)
    folder.mkdir(0o700, parents=True)
    (folder / LOCK_FILE).touch()
    lock = lock_folder(folder)
    return (folder, lock) if lock else create_folder()  # another process has just pruned it


def lock_folder(folder: Path) -> Lock | None:
    """Return the lock of a journal; None if the journal is in use, or gone."""
    with _guard:
        if folder in _held:
            return None
        try:
            file = (folder / LOCK_FILE).open("r+b")
        except OSError:
            return None
        is_enforced = True
        try:
            lock_file(file, is_inherited=False)  # a loader's workers may outlive the training
        except BlockingIOError:
            file.close()
            return None
        except OSError:
            is_enforced = False
        if not (folder / LOCK_FILE).exists():  # whoever had the lock has deleted the journal
            file.close()
            return None
        _held.add(folder)
    return Lock(folder, file, is_enforced)


def list_saved() -> list[Path]:
    """Return the journals that can be resumed, the latest first."""
    saved = []
    for manifest in journals_folder().glob(f"*/{MANIFEST_FILE}"):
        with suppress(OSError):
            saved.append((manifest.stat().st_mtime_ns, manifest.parent))
    return [folder for _, folder in sorted(saved, reverse=True)]


def open_states(folder: Path) -> SavedStates:
    """Return the saved states of a journal. They are a cache, since its steps can be run again."""
    return SavedStates(states_folder() / folder.name)


def delete_journal(folder: Path) -> None:
    """Delete a journal and its saved states."""
    open_states(folder).delete_all()
    shutil.rmtree(folder, ignore_errors=True)


def prune_journals(limit: float, kept_count: int = 0) -> int:
    """Delete the journals that no training uses, and that were never saved or exceed ``limit`` bytes, the oldest first.

    Returns the bytes freed. The latest ``kept_count`` saved ones stay in any case.
    """
    saved = list_saved()
    unwanted = [folder for folder in journals_folder().glob("*") if folder not in saved]
    total = 0
    for place, folder in enumerate(saved):
        total += measure_size(folder)
        if total > limit and place >= kept_count:
            unwanted.append(folder)
    freed = 0
    for folder in unwanted:
        if lock := lock_folder(folder):
            is_newly_saved = folder not in saved and (folder / MANIFEST_FILE).exists()
            if not is_newly_saved and (lock.is_enforced or _is_abandoned(folder)):
                freed += measure_size(folder)
                delete_journal(folder)
            lock.release()
    return freed


def _is_abandoned(folder: Path) -> bool:
    with suppress(OSError):  # a file has just been replaced
        return all(time.time() - path.stat().st_mtime > ABANDONED_SECONDS for path in folder.iterdir())
    return False
