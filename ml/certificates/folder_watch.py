"""Noticing that a folder changed after its files were verified, in a way that `guarding` cannot stop."""

from __future__ import annotations

from pathlib import Path

from solvent.certificates import InvalidCertificate
from solvent.certificates.findings import show_some
from solvent.certificates.folder import list_others, scan_folder
from solvent.certificates.statement import CARD_FILE
from solvent.ml.training.saved_models.input_files import list_input_files
from solvent.runtime.errors import SolventError


class FolderChanged(SolventError):
    """A folder is no longer the one that was verified."""


class FolderWatch:
    """The state of the files that a loader or a replay reads, when this was created."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder.absolute()
        self._before = self._scan()

    def validate(self) -> None:
        """Raise `FolderChanged` if one was written, added or removed since."""
        try:
            changed = {path for path, _ in self._before.items() ^ self._scan().items()}
        except (OSError, InvalidCertificate):
            changed = set(self._before)
        if changed:
            raise FolderChanged(
                f"The folder changed while --task ran, in {show_some(sorted(changed))}, so it is no longer what was "
                "verified. Get it again, and verify a copy that your file does not write to."
            )

    def _scan(self) -> dict[str, tuple[int, ...]]:
        entries = scan_folder(self._folder)
        paths = {*list_others(entries, ()).uncovered, CARD_FILE, *list_input_files(self._folder)} & entries.keys()
        return {path: _identify(self._folder / path) for path in paths if "__pycache__" not in path.split("/")}


def _identify(path: Path) -> tuple[int, ...]:
    if not path.is_file():
        return ()
    status = path.stat()
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
