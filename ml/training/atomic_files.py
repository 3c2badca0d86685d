"""Crash-safe writes: a file is either complete or absent."""

from __future__ import annotations

import os
import tempfile
import threading
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO

PRIVATE = 0o600
_HOLE = bytes(32 * 1024)
"""The shortest run of zeros that is not written. Shorter holes would fragment a file."""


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
                _write_sparsely(file, memoryview(piece).cast("B"))
            file.truncate()  # the file may end in a hole
            file.flush()
            if is_synced:
                os.fsync(file.fileno())
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise


def _write_sparsely(file: BinaryIO, piece: memoryview) -> None:
    """Append bytes, but leave holes for blocks of zeros, such as an optimizer's moments of tokens that never occur."""
    done = 0
    first_block = -file.tell() % len(_HOLE)
    for block in range(first_block, len(piece) - len(_HOLE) + 1, len(_HOLE)):
        if _HOLE.startswith(piece[block : block + len(_HOLE)]):  # unlike ==, this is a memcmp
            file.write(piece[done:block])
            file.seek(len(_HOLE), os.SEEK_CUR)
            done = block + len(_HOLE)
    file.write(piece[done:])


def write_secret(path: Path, data: bytes) -> None:
    """Write a file that only its owner can read, unless it exists: the first writer wins."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=path.parent) as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
        with suppress(FileExistsError):
            os.link(file.name, path)
