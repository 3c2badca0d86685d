"""The LevelDB wrapper: opening with actionable errors, reads, ranges and atomic batches.

A *batch* is a dict from key to new value, or to None for a deletion; `Database.write` commits it whole or not at all.
With ``sync=True`` it is on the disk when the call returns. LevelDB lets one process open a directory at a time; the
file ``OWNER`` beside its data says which one, so that a second process can name it in its error.

Recent reads and writes are cached, up to `REMEMBERED_BYTES`: a block reads and replaces much the same keys as the one
before it, and LevelDB takes ten times as long as a dict.

Reads are checked for corruption: every block of LevelDB carries a checksum. A log or a manifest that lost its tail
still looks intact to LevelDB, so each batch also raises a counter, and the file ``WRITES`` holds a value that it had
once reached on the disk: a database below that has lost something, and is refused.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from solvent.machine.atomic_files import replacing
from solvent.runtime.errors import SolventError

Batch = dict[bytes, "bytes | None"]
"""Key to new value; None deletes."""

_COUNTER = b"\xff" * 16
"""The highest key of all: how many batches this database was given. Ranges end before it."""
_COUNTED = 256
"""Synced batches from one writing of ``WRITES`` to the next."""

REMEMBERED_BYTES = 8 * 1024 * 1024
"""What a database remembers of its values, at most, keys and Python's own overhead included."""
_ENTRY_BYTES = 250
"""The overhead of a cache entry, besides its key and value."""
_LARGEST_REMEMBERED = 4096
_WRITE_BUFFER = 4 << 20
"""LevelDB holds two of these in memory at times."""
_BLOOM_BITS = 10
"""Bloom filter bits per key, so that one in a hundred lookups of a missing key reads the disk."""

_FILE_KINDS = (".ldb", ".sst", ".log", "MANIFEST", "CURRENT")
_LOST_FILE_WORDS = ("no such file", "invalid argument", "input/output error")
"""What the system says of a file that is gone, empty, or on a disk that fails."""
_CHAIN_REMEDY = "restore a copy of its directory, or delete it with solvent purge-chain and sync again"
_FULL_DISK_WORDS = ("no space left", "disk quota", "file too large")


class DatabaseError(SolventError):
    """The database cannot be used; the message says why and what to do."""


class DatabaseLocked(DatabaseError):
    """Another process holds the database open."""


class DatabaseCorrupt(DatabaseError):
    """Bytes on the disk are not what was written."""


class DatabaseFull(DatabaseError):
    """The disk is full; nothing of the failed batch was applied."""


class Memory:
    """A bounded cache of recently used keys and their current values. Mutable.

    It has two generations. Used keys move to the younger one, and when that holds half of the allowed bytes, the older
    one is dropped. A scan of the whole database therefore does not evict frequently used keys.
    """

    def __init__(self, limit: int = REMEMBERED_BYTES) -> None:
        self._half = limit // 2
        self._young: dict[bytes, bytes | None] = {}
        self._old: dict[bytes, bytes | None] = {}
        self._size = 0
        """Bytes of the younger generation."""

    def __len__(self) -> int:
        return len(self._young) + len(self._old)

    def get(self, key: bytes) -> bytes | None:
        """Return the cached value of ``key``, or None if the database has none. Raises `KeyError` on a cache miss."""
        try:
            return self._young[key]
        except KeyError:
            value = self._old.pop(key)
            self.put(key, value)
            return value

    def put(self, key: bytes, value: bytes | None) -> None:
        """Cache the value that was read after a miss."""
        size = 0 if value is None else len(value)
        if size > _LARGEST_REMEMBERED:
            return
        self._young[key] = value
        self._size += len(key) + size + _ENTRY_BYTES
        if self._size > self._half:
            self._old, self._young, self._size = self._young, {}, 0

    def replace(self, batch: Mapping[bytes, bytes | None]) -> None:
        """Update the cached keys that a written batch changed."""
        known = (self._young.keys() & batch.keys()) | (self._old.keys() & batch.keys())
        for key in known:
            if key in self._young:
                self._size -= len(key) + len(self._young.pop(key) or b"") + _ENTRY_BYTES
            else:
                self._old.pop(key, None)  # it is gone if the generations changed meanwhile
            self.put(key, batch[key])


class Database:
    """An open LevelDB directory. Mutable; one per process and directory; `close` it, or use it as a context."""

    is_corrupt = False
    """Whether a read or write has found damage."""

    def __init__(self, path: Path, create: bool = True, remedy: str = _CHAIN_REMEDY) -> None:
        """Open ``path``. Raises a `DatabaseError` that says what to do: for a corrupted database, ``remedy``."""
        import plyvel  # only here, since clients import this module on platforms that lack it

        self._leveldb_error: type[Exception] = plyvel.Error
        self.path = path
        self._remedy = remedy
        self._failure: DatabaseError | None = None
        self._memory = Memory()
        noted = _read_noted(path)
        if not (path / "CURRENT").exists() and (noted or any(path.glob("*.ldb")) or any(path.glob("*.log"))):
            # LevelDB would start afresh, and delete the rest.
            raise _corrupt(path, "its file CURRENT is missing", remedy)
        try:
            if create:
                path.mkdir(parents=True, exist_ok=True)
            self._db = plyvel.DB(
                str(path),
                create_if_missing=create,
                write_buffer_size=_WRITE_BUFFER,
                compression=None,  # much of what is stored are hashes
                bloom_filter_bits=_BLOOM_BITS,
                paranoid_checks=True,
            )
        except (self._leveldb_error, OSError) as error:
            raise self._on_error(error) from None
        try:
            self._count = self._synced = int.from_bytes(self.get(_COUNTER) or b"", "big")
            if self._count < noted:
                raise _corrupt(path, f"{noted - self._count} of at least {noted} batches are missing", remedy)
        except DatabaseError:
            self._db.close()
            raise
        with contextlib.suppress(OSError):
            (path / "OWNER").write_text(f"{os.getpid()}\n")

    def get(self, key: bytes) -> bytes | None:
        """Return the value of ``key``, or None."""
        try:
            return self._memory.get(key)
        except KeyError:
            pass
        try:
            value: bytes | None = self._db.get(key, verify_checksums=True)
        except self._leveldb_error as error:
            raise self._on_error(error) from None
        self._memory.put(key, value)
        return value

    def range(self, prefix: bytes, start: bytes = b"", reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Yield the pairs whose key begins with ``prefix``, in key order, from the full key ``start`` (inclusive)."""
        stop = _next_prefix(prefix)
        try:
            with self._db.iterator(
                start=max(start, prefix), stop=stop, reverse=reverse, verify_checksums=True
            ) as pairs:
                yield from pairs
        except self._leveldb_error as error:
            raise self._on_error(error) from None

    def descend(self, prefix: bytes, before: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the pairs whose key begins with ``prefix``, in descending order, from below the key ``before``."""
        try:
            with self._db.iterator(
                start=prefix, stop=before or _next_prefix(prefix), reverse=True, verify_checksums=True
            ) as pairs:
                yield from pairs
        except self._leveldb_error as error:
            raise self._on_error(error) from None

    def write(self, batch: Mapping[bytes, bytes | None], sync: bool = True) -> None:
        """Commit ``batch`` atomically, and with ``sync`` flush it to disk before returning.

        After one write has failed, all later ones fail: its partial data must stay the end of LevelDB's log.
        """
        if self._failure is not None:
            raise self._failure
        try:
            with self._db.write_batch(transaction=True, sync=sync) as writes:
                for key, value in batch.items():
                    if value is None:
                        writes.delete(key)
                    else:
                        writes.put(key, value)
                writes.put(_COUNTER, (self._count + 1).to_bytes(8, "big"))
        except (self._leveldb_error, OSError) as error:
            self._failure = self._on_error(error)
            raise self._failure from None
        self._count += 1
        self._memory.replace(batch)
        if sync:
            is_due = self._count // _COUNTED > self._synced // _COUNTED
            self._synced = self._count
            if is_due:
                self._note()

    def _on_error(self, error: Exception) -> DatabaseError:
        explained = _explain(error, self.path, self._remedy)
        if isinstance(explained, DatabaseCorrupt):
            self.is_corrupt = True
        return explained

    def _note(self) -> None:
        """Record how many batches are known to be on disk."""
        with contextlib.suppress(OSError), replacing(self.path / "WRITES") as temporary:
            temporary.write_text(f"{self._synced}\n")

    def close(self) -> None:
        """Release the directory; closing twice does nothing."""
        if not self._db.closed:
            self._note()
            with contextlib.suppress(OSError):
                (self.path / "OWNER").unlink()
            self._db.close()

    def __enter__(self) -> Database:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _next_prefix(prefix: bytes) -> bytes:
    """Return the smallest key above every key that begins with ``prefix``; the counter's when there is none."""
    trimmed = prefix.rstrip(b"\xff")
    return trimmed[:-1] + bytes([trimmed[-1] + 1]) if trimmed else _COUNTER


def _read_noted(path: Path) -> int:
    """Return the number of batches that ``WRITES`` records, or 0."""
    try:
        return int((path / "WRITES").read_text(encoding="ascii"))
    except (OSError, ValueError):
        return 0


def _corrupt(path: Path, reason: str, remedy: str) -> DatabaseCorrupt:
    return DatabaseCorrupt(f"the database {path} is corrupted ({reason}); {remedy}")


def _explain(error: Exception, path: Path, remedy: str = _CHAIN_REMEDY) -> DatabaseError:
    """Turn LevelDB's error text into the typed error that says what to do."""
    import plyvel

    text = str(error)
    lowered = text.lower()
    if str(path / "LOCK") in text:
        return DatabaseLocked(f"the database {path} is locked by {_owner(path)}; stop it or choose another --base-path")
    if any(words in lowered for words in _FULL_DISK_WORDS):
        return DatabaseFull(
            f"no space left on the disk of {path}; free some space and restart. No finalized block is lost"
        )
    is_file_lost = any(words in lowered for words in _LOST_FILE_WORDS) and any(kind in text for kind in _FILE_KINDS)
    if isinstance(error, plyvel.CorruptionError) or "corrupt" in lowered or is_file_lost:
        return _corrupt(path, text, remedy)
    if isinstance(error, PermissionError) or "permission denied" in lowered:
        return DatabaseError(f"this user cannot read or write the database {path}; check its permissions")
    return DatabaseError(f"the database {path} cannot be used: {text}")


def _owner(path: Path) -> str:
    """Describe the process that holds a database, with its command line if the system provides it."""
    try:
        process = int((path / "OWNER").read_text())
    except (OSError, ValueError):
        return "another process"
    with contextlib.suppress(OSError):
        words = Path(f"/proc/{process}/cmdline").read_bytes().rstrip(b"\0").split(b"\0")
        return f"process {process} ({b' '.join(words).decode(errors='replace')[:200]})"
    return f"process {process}"
