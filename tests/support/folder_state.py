"""All that a file function can change in a folder."""

from __future__ import annotations

from pathlib import Path


def read_folder_state(folder: Path) -> dict[Path, tuple[int, int, bytes]]:
    """Return the mode, the time of the last change and the content of a folder and of each entry below it."""
    state = {}
    for path in (folder, *folder.rglob("*")):
        status = path.lstat()
        content = path.read_bytes() if path.is_file() else b""
        state[path.relative_to(folder)] = status.st_mode, status.st_ctime_ns, content
    return state
