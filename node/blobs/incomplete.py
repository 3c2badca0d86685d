"""Incomplete blobs: uploads, which arrive in order, and fetches from peers, which arrive in any order."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path

from solvent.node.blobs.errors import BlobDiskFull, BlobError, BlobMismatch
from solvent.node.blobs.units import UNIT_BYTES, UnitHasher, compute_unit_root, unit_count, unit_length

_ROOT_BYTES = 32
_NO_ROOT = bytes(_ROOT_BYTES)
UNITS_SUFFIX = ".units"
"""The suffix of the file with a blob's unit roots."""
_ZEROS = bytes(2 * UNIT_BYTES)
"""As long as the longest piece that the RPC server reads. A longer piece does not become a hole."""
_MIN_HOLE_BYTES = 32 * 1024
"""Shorter holes would fragment a file."""
_MISSING, _RESERVED, _STORED = 0, 1, 2


class Upload:
    """A user's upload of one blob. Mutable; end it with `finish`, or with `suspend` to resume it later.

    ``on_end`` is called when the upload ends: with the unit roots if it is complete and verified, otherwise with None.
    """

    def __init__(
        self, path: Path, root: bytes, size: int, owner: str, on_end: Callable[[Upload, list[bytes] | None], None]
    ) -> None:
        self.path, self.root, self.size, self.owner = path, root, size, owner
        self._on_end = on_end
        self._unit_roots: list[bytes] | None = None
        # Without a buffer, since what a full disk does not take must not be tried again when the file is closed.
        self._file = path.open("ab", buffering=0)
        self.offset = self._file.tell()
        self._hasher = None if self.offset else UnitHasher()
        """Has been given every byte so far. A resumed upload has none, and is read again at its end."""

    def write(self, piece: bytes) -> None:
        """Append bytes. Raises `BlobError` when more come than were announced, and `BlobDiskFull`."""
        if self.offset + len(piece) > self.size:
            raise BlobError(f"more than the announced {self.size} bytes arrived")
        rest = memoryview(piece)
        while rest:
            try:
                written = self._append(rest)
            except OSError as error:
                raise BlobDiskFull(
                    f"the blob cannot be written to {self.path.parent}: {error.strerror}; when there is room, send the "
                    f"rest from byte {self.offset} on"
                ) from None
            if self._hasher is not None:
                self._hasher.update(piece[len(piece) - len(rest) :][:written])
            self.offset += written
            rest = rest[written:]

    def _append(self, content: memoryview) -> int:
        """Append some of the bytes, and return how many. Zeros become a hole: much of an optimizer's state is zero."""
        if len(content) < _MIN_HOLE_BYTES or not _ZEROS.startswith(content):
            return self._file.write(content)
        self._file.truncate(self.offset + len(content))
        return len(content)

    def suspend(self) -> None:
        """Close and keep what arrived; the next upload of the same root continues there."""
        self._file.close()
        self._on_end(self, None)

    def discard(self) -> None:
        """Close the upload, and delete what arrived."""
        self._file.close()
        self.path.unlink(missing_ok=True)
        self._on_end(self, None)

    def verify(self) -> Iterator[None]:
        """Check what was written. It yields between the pieces that it must read, so that the caller can do other work.

        Raises `BlobMismatch` at the end, after discarding the part, when the bytes are not the named blob.
        """
        hasher = self._hasher
        self._hasher = None  # it can finish only once
        if hasher is None:
            hasher = UnitHasher()
            for piece in read_pieces(self.path, 0, self.offset):
                hasher.update(piece)
                yield
        actual_root = hasher.finish()
        if actual_root != self.root:
            self.discard()
            raise BlobMismatch(f"the {self.size} bytes hash to {actual_root.hex()}, not to {self.root.hex()}")
        self._unit_roots = hasher.unit_roots

    def sync(self) -> None:
        """Flush the bytes to disk. This only waits, so it may run in a thread."""
        os.fsync(self._file.fileno())

    def finish(self) -> None:
        """Move verified and synced bytes to their final path."""
        self._file.close()
        self._on_end(self, self._unit_roots)


class PartialBlob:
    """A partial blob that is being fetched from peers. Mutable. Only verified units are written, each with its root.

    After a crash a unit counts only if it still hashes to the root beside it (`recover`); nothing need be synced before
    the end.
    """

    def __init__(self, path: Path, root: bytes, size: int) -> None:
        """Open, or open again, the files of a fetch. Raises ``OSError``."""
        self.path, self.units_path, self.root, self.size = path, path.with_suffix(UNITS_SUFFIX), root, size
        self.count = unit_count(size)
        self._states = bytearray(self.count)
        self._picked = -1
        self._file = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
        self._units = os.open(self.units_path, os.O_RDWR | os.O_CREAT, 0o644)
        os.ftruncate(self._file, size)
        os.ftruncate(self._units, _ROOT_BYTES * self.count)

    @property
    def is_whole(self) -> bool:
        return self._states.count(_STORED) == self.count

    def has(self, index: int) -> bool:
        return self._states[index] == _STORED

    def recover(self) -> Iterator[None]:
        """Recover the units of an earlier fetch, one at a time."""
        for index in range(self.count):
            expected = os.pread(self._units, _ROOT_BYTES, _ROOT_BYTES * index)
            if expected != _NO_ROOT and self._states[index] == _MISSING:
                if compute_unit_root(self._read_unit(index), self.count == 1) == expected:
                    self._states[index] = _STORED
                yield

    def take(self, start: int, most: int) -> range:
        """Reserve up to ``most`` missing units in a row, the first at ``start`` or, around the end, after it."""
        first = self._states.find(_MISSING, start)
        if first < 0:
            first = self._states.find(_MISSING)
        if first < 0:
            return range(0)
        last = first
        while last < self.count and last - first < most and self._states[last] == _MISSING:
            self._states[last] = _RESERVED
            last += 1
        return range(first, last)

    def claim(self, units: range) -> None:
        """Reserve those of these units that are missing."""
        for index in units:
            if self._states[index] == _MISSING:
                self._states[index] = _RESERVED

    def pick_outstanding(self, most: int) -> range:
        """Return up to ``most`` units in a row that others have reserved, round-robin; none if there is none."""
        first = self._states.find(_RESERVED, self._picked + 1)
        last = first = first if first >= 0 else self._states.find(_RESERVED)
        while 0 <= last < min(self.count, first + most) and self._states[last] == _RESERVED:
            last += 1
        self._picked = last - 1
        return range(first, last)

    def give_back(self, units: range) -> None:
        """Release reserved units that did not arrive, so that another source can take them."""
        for index in units:
            if self._states[index] == _RESERVED:
                self._states[index] = _MISSING

    def write(self, index: int, data: bytes, unit_root: bytes = b"") -> None:
        """Store a verified unit, with its root if that is known. Raises ``OSError``."""
        _write_all(self._file, data, index * UNIT_BYTES)
        _write_all(self._units, unit_root or compute_unit_root(data, self.count == 1), index * _ROOT_BYTES)
        self._states[index] = _STORED

    def read(self, start: int, end: int) -> bytes:
        """Read bytes of units that have arrived."""
        return os.pread(self._file, end - start, start)

    def _read_unit(self, index: int) -> bytes:
        return os.pread(self._file, unit_length(self.size, index), index * UNIT_BYTES)

    def sync(self) -> None:
        """Flush the bytes to disk. This only waits, so it may run in a thread."""
        os.fsync(self._file)
        os.fsync(self._units)

    def close(self) -> None:
        os.close(self._file)
        os.close(self._units)


def _write_all(file: int, data: bytes, offset: int) -> None:
    view = memoryview(data)
    while view:
        written = os.pwrite(file, view, offset)
        view, offset = view[written:], offset + written


def read_pieces(path: Path, start: int, end: int) -> Iterator[bytes]:
    """Yield bytes ``start`` to ``end`` of a file, a unit at a time."""
    with path.open("rb") as file:
        file.seek(start)
        while start < end:
            piece = file.read(min(UNIT_BYTES, end - start))
            if not piece:
                return
            start += len(piece)
            yield piece
