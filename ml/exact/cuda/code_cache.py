"""The disk cache of compiled GPU kernels, in ``$XDG_CACHE_HOME/solvent/kernels``. Deleting it is always safe."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from solvent.machine.atomic_files import PRIVATE, write_atomically
from solvent.machine.directories import cache_path

MAX_FILES = 2000
_CHECK_BYTES = 32


def cached(inputs: Iterable[str], build: Callable[[], bytes]) -> bytes:
    """Return what ``build`` returns for these inputs. A damaged file or an unwritable folder only costs time."""
    key = sha256("\0".join(inputs).encode()).digest()
    with suppress(OSError, RuntimeError):
        stored = (_folder() / key.hex()).read_bytes()
        if sha256(key + stored[_CHECK_BYTES:]).digest() == stored[:_CHECK_BYTES]:
            return stored[_CHECK_BYTES:]
    code = build()
    with suppress(OSError, RuntimeError):
        _store(_folder() / key.hex(), sha256(key + code).digest() + code)
    return code


def _folder() -> Path:
    """Raises RuntimeError if the user has no home."""
    return cache_path("kernels")


def _store(path: Path, data: bytes) -> None:
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_atomically(path, data, PRIVATE, is_synced=False)
    if len(files := list(path.parent.iterdir())) > MAX_FILES:
        for old in sorted(files, key=lambda file: file.stat().st_mtime)[: MAX_FILES // 2]:
            old.unlink()
