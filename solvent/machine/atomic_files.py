"""Crash-safe writes: a file is either complete or absent."""

from __future__ import annotations

import errno
import mmap
import os
import secrets
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from solvent.machine.file_locks import lock_file

PRIVATE = 0o600
_HOLE = bytes(32 * 1024)
"""The shortest run of zeros that is not written. Shorter holes would fragment a file."""
DIRECT_BYTES = 4 * 1024 * 1024
"""The size of one write that bypasses the page cache."""
_DIRECT = getattr(os, "O_DIRECT", 0)  # macOS and Windows have none


def write_atomically(path: Path, data: bytes, mode: int = 0o666, is_synced: bool = True) -> None:
    """Write a file atomically: a crash at any point leaves the old file or the new one.

    With ``mode`` `PRIVATE`, only its owner can read it, from the first byte on. Unless it ``is_synced``, a power
    failure may damage it, so its readers must check it.
    """
    write_pieces(path, (data,), mode, is_synced)


def write_pieces(
    path: Path,
    pieces: Iterable[bytes | memoryview],
    mode: int = 0o666,
    is_synced: bool = True,
    is_cached: bool = True,
) -> None:
    """Write a file atomically, one piece in memory at a time. A failure, such as a full disk, leaves nothing.

    Unless it ``is_cached``, it bypasses the page cache where possible. That suits a large file which is seldom read:
    filling the cache takes more CPU time than hashing.
    """
    with writing_atomically(path, mode, is_cached) as file:
        for piece in pieces:
            file.write(piece)
        file.finish(is_synced)


@contextmanager
def writing_atomically(path: Path, mode: int = 0o666, is_cached: bool = True) -> Iterator[PartialFile]:
    """Yield a file that replaces ``path`` if this block succeeds, and is deleted otherwise. The block finishes it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with replacing(path) as temporary, open(temporary, "xb", buffering=0, opener=partial(os.open, mode=mode)) as file:
        with suppress(OSError):  # for `delete_abandoned`, if the file system has locks
            lock_file(file)
        partial_file = PartialFile(temporary, file.fileno(), is_cached)
        yield partial_file
        assert partial_file.is_finished


@contextmanager
def replacing(path: Path) -> Iterator[Path]:
    """Yield the path of a temporary file, which the block creates and closes. On success it replaces ``path``."""
    with temporary_beside(path) as temporary:
        yield temporary
        temporary.replace(path)


@contextmanager
def temporary_beside(path: Path) -> Iterator[Path]:
    """Yield an unused path next to ``path``, and delete the file that the block leaves there."""
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    try:
        yield temporary
    finally:
        temporary.unlink(missing_ok=True)


def delete_abandoned(path: Path) -> None:
    """Delete the temporary files of ``path`` that killed processes left behind, if the file system has locks."""
    for temporary in path.parent.glob(f".{path.name}.*"):
        with suppress(OSError), temporary.open("r+b") as file:
            lock_file(file)
            if os.fstat(file.fileno()).st_size:  # an empty one may be about to be locked
                temporary.unlink()


class PartialFile:
    """A sparse file that is written from its start on. Mutable."""

    def __init__(self, path: Path, descriptor: int, is_cached: bool) -> None:
        self.path = path
        self.is_finished = False
        self._descriptor = descriptor
        self._written = 0
        self._buffer: memoryview | None = None
        """Collects whole pages of memory, as direct I/O needs them."""
        self._buffered = 0
        if not is_cached:
            _set_direct(descriptor, is_direct=True)
            self._buffer = memoryview(mmap.mmap(-1, DIRECT_BYTES))

    def tell(self) -> int:
        """Return the number of bytes so far."""
        return self._written + self._buffered

    def write(self, piece: bytes | memoryview) -> None:
        """Append bytes."""
        rest = memoryview(piece).cast("B")
        if self._buffer is None:
            self._write_out(rest)
            return
        while rest:
            count = min(len(rest), DIRECT_BYTES - self._buffered)
            self._buffer[self._buffered : self._buffered + count] = rest[:count]
            rest = rest[count:]
            self._buffered += count
            if self._buffered == DIRECT_BYTES:
                self._flush()

    def clear(self) -> None:
        """Discard all bytes so far."""
        self._written = 0
        self._buffered = 0
        os.ftruncate(self._descriptor, 0)

    def finish(self, is_synced: bool = True) -> None:
        """Write the last bytes, so that the file can be read."""
        self._flush()
        os.ftruncate(self._descriptor, self._written)  # the file may end in a hole
        if is_synced:
            os.fsync(self._descriptor)
        self.is_finished = True

    def _flush(self) -> None:
        if self._buffer is not None:
            self._write_out(self._buffer[: self._buffered])
            self._buffered = 0

    def _write_out(self, content: memoryview) -> None:
        _write_sparsely(self._descriptor, content, self._written)
        self._written += len(content)


def _set_direct(descriptor: int, is_direct: bool) -> bool:
    """Turn direct I/O on or off, if the system and the file system have it. Return whether that changed anything."""
    try:
        import fcntl
    except ImportError:
        return False
    flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
    wanted = flags | _DIRECT if is_direct else flags & ~_DIRECT
    try:
        fcntl.fcntl(descriptor, fcntl.F_SETFL, wanted)
    except OSError:
        return False
    return wanted != flags


def _write_sparsely(descriptor: int, piece: memoryview, offset: int) -> None:
    """Write bytes, but leave holes for blocks of zeros, such as an optimizer's moments of tokens that never occur."""
    done = 0
    first_block = -offset % len(_HOLE)
    for block in range(first_block, len(piece) - len(_HOLE) + 1, len(_HOLE)):
        if _HOLE.startswith(piece[block : block + len(_HOLE)]):  # unlike ==, this is a memcmp
            _write_all(descriptor, piece[done:block], offset + done)
            done = block + len(_HOLE)
    _write_all(descriptor, piece[done:], offset + done)


def _write_all(descriptor: int, content: memoryview, offset: int) -> None:
    os.lseek(descriptor, offset, os.SEEK_SET)
    while content:
        try:
            written = os.write(descriptor, content)
        except OSError as error:
            # Direct I/O refuses what is not whole blocks of the disk, such as the end of most files.
            if error.errno == errno.EINVAL and _set_direct(descriptor, is_direct=False):
                continue
            raise
        content = content[written:]


def write_secret(path: Path, data: bytes) -> None:
    """Write a file that only its owner can read, unless it exists: the first writer wins."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=path.parent) as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
        with suppress(FileExistsError):
            os.link(file.name, path)
