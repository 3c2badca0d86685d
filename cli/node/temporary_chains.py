"""The folders of temporary chains: each is deleted when its command ends or, if that is killed, by the next one.

A command holds a lock on a marker file in its folder, and the system releases that however the process ends. So a
folder whose marker is not locked is abandoned. One without a marker may be a user's own, and is never deleted.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from solvent.machine.file_locks import lock_file

PREFIX = "solvent-"
MARKER = ".temporary"
"""The file that holds its folder's name. So a folder that the user has copied or renamed is not temporary."""


@contextmanager
def temporary_chain(label: str) -> Iterator[Path]:
    """Yield a new temporary folder with ``label`` in its name, after deleting those of killed commands."""
    for earlier in list_temporary_chains():
        _if_abandoned(earlier, _delete)
    folder = Path(tempfile.mkdtemp(prefix=f"{PREFIX}{label}-"))
    with (folder / MARKER).open("wb", buffering=0) as marker:
        with suppress(OSError):  # without locks the marker stays empty, and no other command deletes the folder
            lock_file(marker)
            marker.write(os.fsencode(folder.name))
        try:
            yield folder
        finally:
            _delete(folder)


def keep_chain(folder: Path) -> None:
    """Make a data directory that the user has named permanent, if it is in a folder that a killed command has left."""
    resolved = folder.resolve()
    for candidate in (resolved, *resolved.parents):
        if _is_marked(candidate):
            _if_abandoned(candidate, _unmark)


def list_temporary_chains() -> list[Path]:
    """List the folders of this user's temporary chains, running or abandoned."""
    candidates = Path(tempfile.gettempdir()).glob(f"{PREFIX}*")
    return sorted(folder for folder in candidates if _is_marked(folder))


def _is_marked(folder: Path) -> bool:
    marker = folder / MARKER
    try:
        # Everybody can write to the folder of temporary files.
        is_own = not folder.is_symlink() and folder.stat().st_uid == os.getuid()
        return is_own and marker.is_file() and marker.read_bytes() == os.fsencode(folder.name)
    except OSError:
        return False


def _if_abandoned(folder: Path, action: Callable[[Path], None]) -> None:
    """Apply ``action`` to a folder, with its lock, unless its command still runs."""
    with suppress(OSError), (folder / MARKER).open("r+b") as marker:
        lock_file(marker)
        action(folder)


def _unmark(folder: Path) -> None:
    (folder / MARKER).unlink()


def _delete(folder: Path) -> None:
    """Delete a folder, its subfolders before its marker: if this is interrupted, the next command deletes the rest."""
    with suppress(OSError):
        for path in folder.iterdir():
            if path.is_dir():
                shutil.rmtree(path, ignore_errors=True)
    shutil.rmtree(folder, ignore_errors=True)
