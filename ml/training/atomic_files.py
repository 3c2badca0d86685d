"""Crash-safe writes: a file is either complete or absent."""

from __future__ import annotations

import os
import tempfile
import threading
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

PRIVATE = 0o600


def write_atomically(path: Path, data: bytes, mode: int = 0o666, is_synced: bool = True) -> None:
    """Write a file atomically: a crash at any point leaves the old file or the new one.

    With ``mode`` `PRIVATE`, only its owner can read it, from the first byte on. Unless it ``is_synced``, a power
    failure may damage it, so its readers must check it.
    """
    write_pieces(path, (data,), mode, is_synced)


def write_pieces(path: Path, pieces: Iterable[bytes | memoryview], mode: int = 0o666, is_synced: bool = True) -> None:
    """Write a file atomically, one piece in memory at a time. A failure, such as a full disk, leaves nothing."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.{threading.get_native_id()}")
    try:
        with open(temporary, "wb", opener=partial(os.open, mode=mode)) as file:
            for piece in pieces:
                file.write(piece)
            file.flush()
            if is_synced:
                os.fsync(file.fileno())
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise


def write_secret(path: Path, data: bytes) -> None:
    """Write a file that only its owner can read, unless it exists: the first writer wins."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=path.parent) as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
        with suppress(FileExistsError):
            os.link(file.name, path)
