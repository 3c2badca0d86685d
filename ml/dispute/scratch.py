"""Scratch space on disk for what a dispute needs in later moves.

The opponents choose how many disputes there are, and the submitter how large their trees and traces get. The clocks
leave no time to compute those again. So they go to a temporary file, and memory holds only where they are.
"""

from __future__ import annotations

import errno
import marshal
import mmap
import os
import tempfile
import weakref
from array import array
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, TypeVar, overload

from solvent.runtime.hashing import view_bytes
from solvent.runtime.vm.schedule import aligned

T = TypeVar("T")
Buffer = bytes | memoryview
"""Little-endian, C-ordered bytes of one tensor. NumPy arrays offer theirs as ``array.data``."""
Kept = Callable[[], Sequence[Buffer]]
"""Returns the buffers that were put into a `Scratch`."""

MEMORY_BYTES = 1 << 18
"""The first bytes stay in memory, so that the disputes of small tasks need no file."""
MAPPED_BYTES = 1 << 20
"""Buffers that are this large together are mapped, and smaller ones read."""
FREE_BYTES = 1 << 28
"""What is left free on the disk, for the checkpoints of other tasks."""
PAGE_RECORDS = 256


class Scratch:
    """An append-only file in ``folder``, or in the system's temporary one. Mutable; for one thread at a time.

    The file has no name, so it ends with this object or with the process.
    """

    def __init__(self, folder: Path | None = None) -> None:
        self.folder = folder
        self._memory_left = MEMORY_BYTES
        self._descriptor: int | None = None
        self._end = 0

    def keep(self, buffers: Sequence[Buffer]) -> Kept:
        """Keep buffers that cannot be computed again in time. If the disk is full, they stay in memory."""
        return self.offer(buffers) or _keep_in_memory(buffers)

    def offer(self, buffers: Sequence[Buffer]) -> Kept | None:
        """Keep buffers, or return None if the disk is full."""
        views = [view_bytes(buffer) for buffer in buffers]
        sizes = array("q", map(len, views))
        total = sum(map(aligned, sizes))
        if total <= self._memory_left:
            self._memory_left -= total
            return _keep_in_memory(views)
        try:
            start = self._append(views, total)
        except OSError:
            return None
        return lambda: self._read(start, sizes)

    def _append(self, views: Sequence[memoryview], total: int) -> int:
        """Write buffers at aligned offsets, and return the first."""
        descriptor = self._open()
        disk = os.fstatvfs(descriptor)
        if disk.f_bavail * disk.f_frsize < total + FREE_BYTES:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        start = offset = self._end
        for view in views:
            written = 0
            while written < len(view):
                written += os.pwrite(descriptor, view[written:], offset + written)
            offset += aligned(len(view))
        os.ftruncate(descriptor, offset)  # the last buffer's padding is mapped, too
        self._end = offset
        return start

    def _open(self) -> int:
        if self._descriptor is None:
            if self.folder is not None:
                self.folder.mkdir(parents=True, exist_ok=True)
            with tempfile.TemporaryFile(prefix="solvent-", dir=self.folder) as file:
                self._descriptor = os.dup(file.fileno())
            weakref.finalize(self, os.close, self._descriptor)
        return self._descriptor

    def _read(self, start: int, sizes: Sequence[int]) -> list[Buffer]:
        total = sum(map(aligned, sizes))
        if total < MAPPED_BYTES:
            content = memoryview(os.pread(self._open(), total, start))
        else:
            skipped = start % mmap.ALLOCATIONGRANULARITY
            mapping = mmap.mmap(self._open(), skipped + total, access=mmap.ACCESS_READ, offset=start - skipped)
            content = memoryview(mapping)[skipped:]
        buffers: list[Buffer] = []
        for size in sizes:
            buffers.append(content[:size])
            content = content[aligned(size) :]
        return buffers


def _keep_in_memory(buffers: Sequence[Buffer]) -> Kept:
    copies = [bytes(buffer) for buffer in buffers]
    return lambda: copies


class Records(Sequence[T]):
    """A list that keeps all but its last page in a `Scratch`. Mutable: it can be appended to.

    ``encode`` turns a record into bytes or a tuple of integers, and ``decode`` reverses that.
    """

    def __init__(self, scratch: Scratch, encode: Callable[[T], Any], decode: Callable[[Any], T]) -> None:
        self._scratch = scratch
        self._encode = encode
        self._decode = decode
        self._pages: list[Kept] = []
        self._last_page: list[Any] = []
        self._length = 0

    def append(self, record: T) -> None:
        self._last_page.append(self._encode(record))
        self._length += 1
        if len(self._last_page) == PAGE_RECORDS:
            self.finish()

    def finish(self) -> None:
        """Put the last page away, too. Unless that page is full, nothing can be appended afterwards."""
        self._pages.append(self._scratch.keep([marshal.dumps(self._last_page)]))
        self._last_page = []

    def __len__(self) -> int:
        return self._length

    @overload
    def __getitem__(self, index: int) -> T: ...

    @overload
    def __getitem__(self, index: slice) -> list[T]: ...

    def __getitem__(self, index: int | slice) -> T | list[T]:
        if isinstance(index, slice):
            return list(self)[index]
        page, within = divmod(range(self._length)[index], PAGE_RECORDS)
        return self._decode(self._read_page(page)[within])

    def __iter__(self) -> Iterator[T]:
        for page in range(len(self._pages) + 1):
            yield from map(self._decode, self._read_page(page))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Sequence) and list(self) == list(other)

    def _read_page(self, page: int) -> list[Any]:
        if page == len(self._pages):
            return self._last_page
        (content,) = self._pages[page]()
        records: list[Any] = marshal.loads(content)
        return records
