"""Exclusive locks on open files. The system releases one when its file is closed, or its process ends in any way."""

from __future__ import annotations

import errno
import os
import sys
import time
from pathlib import Path
from typing import IO, Any

_POLL_SECONDS = 0.05
_POLLS = 100
"""How often `claim_file` tries. A process that is suspended while it asks keeps its shared lock."""
_WINDOWS_LOCKED_BYTE = 2**40
"""Windows keeps others from reading locked bytes, so the lock lies beyond the file's content."""


def lock_file(file: IO[Any], is_inherited: bool = True) -> None:
    """Lock a file, without waiting.

    :param is_inherited: Whether a forked child holds the lock too. If not, it may exclude only other processes. All
        who lock a file must pass the same value.
    :raises BlockingIOError: Another has the lock.
    :raises OSError: The system or the file system has no locks.
    """
    try:
        _lock(file.fileno(), is_inherited)
    except PermissionError:  # how Windows and some others report a lock that is taken
        raise BlockingIOError(errno.EAGAIN, "the file is locked") from None
    except ImportError:
        raise OSError(errno.ENOLCK, "this system has no file locks") from None


def claim_file(file: IO[Any]) -> None:
    """Lock a file that was opened by its path, but wait a few seconds for those who only ask whether it `is_locked`.

    Raises as `lock_file` does.
    """
    for _ in range(_POLLS):
        try:
            return lock_file(file)
        except BlockingIOError:
            if is_locked(Path(file.name)):
                raise
        time.sleep(_POLL_SECONDS)
    return lock_file(file)


def is_locked(path: Path) -> bool:
    """Return whether somebody has a file's inherited lock. Raises `OSError` if the system cannot tell.

    Asking takes a shared lock for an instant. That can make `lock_file` fail, but not `claim_file` or another
    question, except on Windows, which has only exclusive locks.
    """
    with path.open() as file:
        try:
            if sys.platform == "win32":
                lock_file(file)
            else:
                import fcntl

                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def _lock(descriptor: int, is_inherited: bool) -> None:
    if sys.platform == "win32":
        import msvcrt

        position = os.lseek(descriptor, 0, os.SEEK_CUR)
        os.lseek(descriptor, _WINDOWS_LOCKED_BYTE, os.SEEK_SET)
        try:
            msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
        finally:
            os.lseek(descriptor, position, os.SEEK_SET)
    else:
        import fcntl

        lock = fcntl.flock if is_inherited else fcntl.lockf
        lock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
