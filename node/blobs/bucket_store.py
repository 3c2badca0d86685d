"""A blob store that keeps its blobs in a bucket, and only the recently used ones on disk as well.

A blob arrives on disk as in any `BlobStore`, and `BucketStore.run` copies it to the bucket. Only then may its file be
deleted, and it is read from the bucket by ranges. A small ``.saved`` file stays, so that the node knows its blobs
without the bucket. During an outage the node therefore still starts, accepts blobs and serves those on disk.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any, TypeVar

import trio

from solvent.node.blobs.bucket import Bucket
from solvent.node.blobs.errors import BlobUnavailable
from solvent.node.blobs.eviction import Purpose
from solvent.node.blobs.incomplete import UNITS_SUFFIX
from solvent.node.blobs.store import OWNER_SUFFIX, BlobStore, explain_full_disk
from solvent.node.blobs.units import UNIT_BYTES

T = TypeVar("T")

SAVED_SUFFIX = ".saved"
"""The suffix of the file with the size of a blob that is in the bucket."""
RANGE_BYTES = 8 * UNIT_BYTES
"""Bytes that are read from the bucket at once."""
RETRY_SECONDS, WARNING_SECONDS = 5.0, 60.0

logger = logging.getLogger("solvent.blobs")


class BucketStore(BlobStore):
    """The blobs of one node, in a bucket. Mutable; `run` must be running. At most ``cache`` bytes stay on disk, besides
    blobs that are arriving or not yet copied. The other arguments are those of `BlobStore`."""

    def __init__(self, bucket: Bucket, cache: int, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._bucket, self._cache = bucket, cache
        self._remote: set[bytes] = set()
        """Blobs that are only in the bucket."""
        self._saved: set[bytes] = set()
        """Blobs whose bytes are in the bucket."""
        self._unsaved: dict[bytes, None] = {}
        """Blobs whose bytes or owner have yet to be copied, oldest first."""
        self._to_delete: set[bytes] = set()
        self._in_use: Counter[bytes] = Counter()
        self._has_work = trio.Event()
        self.failure = ""
        """Why the bucket is unavailable; empty while it works."""
        self._is_readable = True
        """False after a failed read. A bucket that is only full can still be read."""
        self._next_warning = 0.0
        for path in self.folder.glob(f"??/*{SAVED_SUFFIX}"):
            with suppress(ValueError):  # torn by a crash: `_reconcile` finds the blob again
                self._add_saved(bytes.fromhex(path.stem), int(path.read_text()))
        self._unsaved = dict.fromkeys(root for root in self._entries if root not in self._saved)
        for path in self._fetching.glob("*.copy"):
            path.unlink()

    def _add_saved(self, root: bytes, size: int) -> None:
        self._saved.add(root)
        if root not in self._entries:
            self._entries[root] = self._load_entry(self.path(root), size, used=0)
            self._remote.add(root)

    # --- what a `BlobStore` does differently

    def limit(self, purpose: Purpose = Purpose.PAID) -> int:
        return self.capacity

    def _free_space(self, size: int, target: Path, purpose: Purpose, uploader: str) -> None:
        # Blobs arrive on the disk. Evicting would not help there, since most others are only in the bucket.
        if size > self._measure_spare_disk(purpose):
            raise explain_full_disk(size)
        super()._free_space(size, target, purpose, uploader)

    def _accept(self, arrived: Path, root: bytes, size: int, owner: str) -> None:
        super()._accept(arrived, root, size, owner)
        self._remote.discard(root)
        self._queue(root)

    def adopt(self, root: bytes, owner: str) -> None:
        previous_owner = self._entries[root].owner
        super().adopt(root, owner)
        if self._entries[root].owner != previous_owner:
            self._queue(root)

    def _queue(self, root: bytes) -> None:
        self._to_delete.discard(root)
        self._unsaved[root] = None
        self._has_work.set()

    def remove(self, root: bytes) -> None:
        self.path(root).with_suffix(SAVED_SUFFIX).unlink(missing_ok=True)
        super().remove(root)
        self._remote.discard(root)
        self._saved.discard(root)
        self._unsaved.pop(root, None)
        self._to_delete.add(root)
        self._has_work.set()

    def require_readable(self, root: bytes) -> None:
        if not self._is_readable and root in self._remote:
            raise BlobUnavailable(f"blob {root.hex()} cannot be read now: {self.failure}")

    async def pieces(self, root: bytes, start: int, end: int) -> AsyncGenerator[bytes, None]:
        if root not in self._remote:
            async with aclosing(super().pieces(root, start, end)) as pieces:
                async for piece in pieces:
                    yield piece
            return
        entry = self._entries[root]
        self._mark_used(entry)
        for first in range(start, end, RANGE_BYTES):
            data = await self._read_bucket(self._bucket.get(root, first, min(first + RANGE_BYTES, end)))
            entry.was_served |= first + len(data) == entry.size
            for at in range(0, len(data), UNIT_BYTES):
                yield data[at : at + UNIT_BYTES]

    @asynccontextmanager
    async def on_disk(self, root: bytes) -> AsyncIterator[Path]:
        if root in self._remote:
            with NamedTemporaryFile(dir=self._fetching, suffix=".copy") as copy:
                async with aclosing(self.pieces(root, 0, self._entries[root].size)) as pieces:
                    async for piece in pieces:
                        copy.write(piece)
                copy.flush()
                yield Path(copy.name)
            return
        self._in_use[root] += 1
        try:
            yield self.path(root)
        finally:
            self._in_use -= Counter([root])
            self._has_work.set()

    # --- keeping the bucket up to date

    @property
    def is_settled(self) -> bool:
        """Whether the bucket has exactly this node's blobs."""
        return not (self.failure or self._unsaved or self._to_delete)

    async def run(self) -> None:
        """Copy new blobs to the bucket and delete evicted ones, until cancelled. After a failure, start over."""
        while True:
            try:
                await self._reconcile()
                self._is_readable = True
                while self._is_readable:
                    await self._step()
            except (BlobUnavailable, OSError) as error:
                self._on_failure(error)
                await trio.sleep(RETRY_SECONDS)

    def _on_failure(self, error: Exception) -> None:
        self.failure = str(error)
        if trio.current_time() >= self._next_warning:
            self._next_warning = trio.current_time() + WARNING_SECONDS
            logger.warning("%s; new blobs stay on disk until it works again", error)

    async def _read_bucket(self, reading: Awaitable[T]) -> T:
        """Read from the bucket. If that fails, refuse further reads until the next listing succeeds."""
        try:
            return await reading
        except BlobUnavailable as error:
            self._on_failure(error)
            self._is_readable = False
            self._has_work.set()
            raise

    async def _reconcile(self) -> None:
        """Learn the blobs that only the bucket knows, as after the loss of the disk, and those that it has lost."""
        sizes, incomplete = await self._read_bucket(self._bucket.list_blobs())
        for root in [root for root in self._saved if sizes.get(root) != self._entries[root].size]:
            self._saved.remove(root)
            if root in self._remote:
                logger.error("blob %s is no longer in %s, and was dropped", root.hex(), self._bucket.url)
                self.remove(root)
            else:
                self._queue(root)
        self._to_delete |= incomplete - self._entries.keys()
        for root in sizes.keys() - self._entries.keys() - self._to_delete:
            owner, unit_roots = await self._bucket.get_meta(root)
            if root not in self._entries:
                self.path(root).parent.mkdir(exist_ok=True)
                self.path(root).with_suffix(OWNER_SUFFIX).write_text(owner)
                self.path(root).with_suffix(UNITS_SUFFIX).write_bytes(unit_roots)
                self._mark_saved(root, sizes[root])
                self.release(root, owner)  # it is no new upload

    async def _step(self) -> None:
        """Copy or delete one blob; if there is none, wait."""
        self._has_work = trio.Event()
        self._trim()
        if self._to_delete:
            root = next(iter(self._to_delete))
            await self._bucket.delete(root)
            self._to_delete.discard(root)
        elif self._unsaved:
            await self._save(next(iter(self._unsaved)))
        else:
            if self.failure:
                logger.warning("the blob store %s works again", self._bucket.url)
            self.failure = ""
            await self._has_work.wait()

    async def _save(self, root: bytes) -> None:
        entry = self._entries[root]
        try:
            if root not in self._saved:
                await self._bucket.put(root, self.path(root))
        except BlobUnavailable:
            if self.path(root).exists():
                raise
            self.remove(root)  # evicted meanwhile, or deleted by hand
        owner = entry.owner
        if self._entries.get(root) is entry:
            await self._bucket.put_meta(root, owner, b"".join(self.unit_roots(root) or ()))
        if self._entries.get(root) is entry and entry.owner == owner:
            self._mark_saved(root, entry.size)
            del self._unsaved[root]

    def _mark_saved(self, root: bytes, size: int) -> None:
        self.path(root).with_suffix(SAVED_SUFFIX).write_text(str(size))
        self._add_saved(root, size)

    def _trim(self) -> None:
        """Delete the files of saved blobs, the least recently used first, until the rest fit into the cache."""
        local = sorted(self._saved - self._remote, key=lambda root: self._entries[root].used)
        excess = sum(self._entries[root].size for root in local) - self._cache
        for root in local:
            if excess > 0 and not self._in_use[root]:
                self.path(root).unlink(missing_ok=True)
                self._remote.add(root)
                excess -= self._entries[root].size
