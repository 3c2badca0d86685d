"""The blob store: large files named by their Merkle root, under ``<base-path>/blobs`` and never in LevelDB.

A blob's *identity* is the root of the hash tree over its 4 KiB chunks (`solvent.runtime.commitments.tensor_root`). An
*upload* writes into ``incoming/`` and may be resumed where it broke off; a *fetch* from peers writes into
``fetching/``. Only when all bytes are there and hash to the name does the file get its final path, so a file under its
root is always complete and correct. The *owner* of a blob is the account that uploaded it first; a *cached* one was
fetched and has none. Whoever uploads it again only *offers* it. A *pinned* blob is named by the chain, and a *reserved*
one is owed to it by a holder or validator. Both stay. The store's `EvictionPolicy` says which others go when space is
needed, and whose quota each counts against. Uploads leave alone the space that is *promised* for models to come.
"""

from __future__ import annotations

import contextlib
import json
import os
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterator, Mapping
from pathlib import Path

import trio

from solvent.machine.disk_reserve import measure_spare_disk
from solvent.node.blobs.errors import BlobBusy, BlobOffsetMismatch, BlobQuotaExceeded, BlobTooLarge, BlobUnavailable
from solvent.node.blobs.eviction import CACHED, RELEASED, Entry, EvictionPolicy, Purpose
from solvent.node.blobs.incomplete import UNITS_SUFFIX, PartialBlob, Upload, read_pieces
from solvent.node.blobs.units import UnitHasher, unit_count
from solvent.node.blobs.wanted import RequestedBlobs
from solvent.node.keystore import sync_folder

OWNER_SUFFIX = ".owner"
"""The suffix of the file with a blob's owner. Its modification time is `Entry.offered_at`."""
OFFERS_SUFFIX = ".offers"
"""The suffix of the file with `Entry.later_offers` as JSON, if there are any."""


def explain_full_disk(size: int) -> BlobQuotaExceeded:
    """Return the refusal of a blob of ``size`` bytes that does not fit on the disk."""
    return BlobQuotaExceeded(
        f"the blob cannot be stored: No space left on device, which has no room for {size} bytes beside the "
        "database's reserve; wait for open tasks to end, or free space on the node's disk"
    )


class BlobStore:
    """The blobs of one node. Mutable. ``find_pinned`` asks the chain which of (root -> owner) must stay; ``is_owing``
    whether an owner must deliver a demanded state, which its quota must not prevent. If the store ``follows_disk``,
    only the free disk limits uploads, and neither capacity."""

    def __init__(
        self,
        folder: Path,
        capacity: int,
        account_capacity: int,
        find_pinned: Callable[[dict[bytes, str]], set[bytes]] = lambda owners: set(),
        is_owing: Callable[[str], bool] = lambda owner: False,
        follows_disk: bool = False,
    ) -> None:
        self.folder, self.capacity, self.account_capacity = folder, capacity, account_capacity
        self._find_pinned, self._is_owing = find_pinned, is_owing
        self._incoming, self._fetching = folder / "incoming", folder / "fetching"
        for arrivals in (self._incoming, self._fetching):
            arrivals.mkdir(parents=True, exist_ok=True)
        self._uploads: dict[bytes, Upload] = {}
        self._partial_blobs: dict[bytes, PartialBlob] = {}
        self._entries: dict[bytes, Entry] = {}
        self._reserved: dict[bytes, Collection[tuple[bytes, int]]] = {}
        self._promised: dict[bytes, int] = {}
        self.wanted = RequestedBlobs()
        self.follows_disk = follows_disk
        self.policy = EvictionPolicy(self._entries)
        self.now: Callable[[], float] = time.time
        self._clock = 0
        for path in sorted(folder.glob("??/*"), key=lambda path: path.stat().st_mtime_ns):
            if len(path.name) == 64:
                self._entries[bytes.fromhex(path.name)] = self._load_entry(path, path.stat().st_size, self._tick())

    def _load_entry(self, path: Path, size: int, used: int) -> Entry:
        owner_path = path.with_suffix(OWNER_SUFFIX)
        used_at = path.stat().st_mtime if path.exists() else self.now()  # a bucket may have the only copy
        try:
            entry = Entry(size, owner_path.read_text(), used, offered_at=owner_path.stat().st_mtime, used_at=used_at)
        except OSError:
            return Entry(size, CACHED, used)
        with contextlib.suppress(OSError, ValueError):  # missing, or torn by a crash
            entry.later_offers = json.loads(path.with_suffix(OFFERS_SUFFIX).read_text())
        return entry

    @property
    def entries(self) -> Mapping[bytes, Entry]:
        """The stored blobs, by root."""
        return self._entries

    def _tick(self) -> int:
        self._clock += 1
        return self._clock

    def path(self, root: bytes) -> Path:
        name = root.hex()
        return self.folder / name[:2] / name

    def incoming_path(self, root: bytes) -> Path:
        return self._incoming / root.hex()

    def fetching_path(self, root: bytes) -> Path:
        return self._fetching / root.hex()

    def size(self, root: bytes) -> int | None:
        """Return a complete blob's length in bytes, or None if it is not stored."""
        entry = self._entries.get(root)
        return None if entry is None else entry.size

    def partial_size(self, root: bytes) -> int:
        """Return how many bytes of an unfinished upload are stored."""
        try:
            return self.incoming_path(root).stat().st_size
        except FileNotFoundError:
            return 0

    def used(self, owner: str | None = None) -> int:
        """Return the bytes stored or being received, in total or for one owner."""
        stored = sum(entry.size for entry in self._entries.values() if owner in (None, entry.owner))
        arriving = sum(upload.size for upload in self._uploads.values() if owner in (None, upload.owner))
        if owner is not None:
            return stored + arriving
        fetched = sum(partial_blob.size for partial_blob in self._partial_blobs.values())
        return stored + arriving + fetched + sum(self._abandoned_blobs(self._incoming, self._fetching).values())

    def limit(self, purpose: Purpose = Purpose.PAID) -> int:
        """Return the most bytes that the store may hold now. What is owed may take most of the database's reserve."""
        on_disk = max(self.used() + self._measure_spare_disk(purpose), 0)
        return on_disk if self.follows_disk else min(self.capacity, on_disk)

    def is_limited_by_disk(self, purpose: Purpose = Purpose.PAID) -> bool:
        """Return whether the free disk space sets the `limit`, and not the capacity."""
        return self.follows_disk or self.limit(purpose) < self.capacity

    def _measure_spare_disk(self, purpose: Purpose) -> int:
        """Return the free bytes beyond the database's reserve, once all arriving blobs are whole. May be negative."""
        unwritten = sum(upload.size - upload.offset for upload in self._uploads.values())
        for path in self._fetching.iterdir():  # these files are sparse
            status = path.stat()
            unwritten += max(status.st_size - 512 * status.st_blocks, 0)
        return measure_spare_disk(self.folder, purpose is Purpose.OWED) - unwritten

    def quota(self) -> int:
        """Return the most bytes that one account may be charged."""
        return self.limit() if self.follows_disk else self.account_capacity

    def charged(self, owner: str) -> int:
        """Return the bytes that count against an account's quota."""
        arriving = sum(upload.size for upload in self._uploads.values() if upload.owner == owner)
        return self.policy.count_charged(owner) + arriving

    def covered(self, roots: Collection[bytes]) -> int:
        """Return the bytes of those of some blobs whose upload would take no further quota."""
        return sum(self._entries[root].size for root in self._entries.keys() & roots if self.policy.is_claimed(root))

    def room(self) -> int:
        """Return the bytes that paid work can have, if all finished work is evicted."""
        return max(self._measure_space(Purpose.PAID, self._held()) - self.count_promised(), 0)

    def reservable(self) -> int:
        """Return the bytes that reserved blobs can have, including those that they have already."""
        return self._measure_space(Purpose.OWED, self._pinned())

    def list_staying(self) -> set[bytes]:
        """Return the blobs that `reservable` counts as taking space already."""
        return self._entries.keys() - self._list_evictable(Purpose.OWED, CACHED, self._pinned())

    def count_promised(self, but: bytes = b"") -> int:
        """Return the bytes that are promised for models to come, by all keys ``but`` one."""
        return sum(size for key, size in self._promised.items() if key != but)

    def _measure_space(self, purpose: Purpose, held: set[bytes]) -> int:
        staying = self._entries.keys() - self._list_evictable(purpose, CACHED, held)
        arriving = sum(upload.size for upload in self._uploads.values())
        return self.limit(purpose) - arriving - sum(self._entries[root].size for root in staying)

    def reserve(self, key: bytes, blobs: Collection[tuple[bytes, int]], promised: int = 0) -> None:
        """Reserve space for these (root, size) and ``promised`` more bytes, instead of what ``key`` reserved before."""
        self._reserved[key] = blobs
        self._promised[key] = promised

    def _is_reserved(self, root: bytes, size: int) -> bool:
        return any((root, size) in blobs for blobs in self._reserved.values())

    def _pinned(self) -> set[bytes]:
        return self._find_pinned({root: entry.owner for root, entry in self._entries.items()})

    def _held(self) -> set[bytes]:
        """Return the blobs that are pinned or reserved."""
        return self._pinned() | {root for root, entry in self._entries.items() if self._is_reserved(root, entry.size)}

    def _abandoned_blobs(self, *folders: Path) -> dict[Path, int]:
        """Return the sizes of partial blobs that nobody is resuming."""
        busy = {self.incoming_path(root) for root in self._uploads} | {
            self.fetching_path(root) for root in self._partial_blobs
        }
        paths = [path for folder in folders for path in folder.iterdir() if not path.suffix]
        return {path: path.stat().st_size for path in paths if path not in busy}

    def begin(self, root: bytes, size: int, owner: str, offset: int) -> Upload:
        """Start or continue an upload of ``size`` bytes at ``offset``; offset 0 starts over.

        For the owner `CACHED` it counts as a fetch: it has no quota, and evicts no model.
        Raises `BlobBusy`, `BlobQuotaExceeded` or `BlobOffsetMismatch`.
        """
        if root in self._uploads:
            raise BlobBusy(f"blob {root.hex()} is being uploaded by another request; try again")
        kept = self.partial_size(root)
        if offset not in (0, kept) or offset > size:
            raise BlobOffsetMismatch(kept, f"the upload is at byte {kept}, not at {offset}")
        purpose = Purpose.OWED if self._is_reserved(root, size) else self._find_purpose(root, owner)
        if purpose is Purpose.OWED:
            self._evict_requested(owner, size)
        if owner != CACHED:
            self._check_account(owner, size)
        if purpose in (Purpose.UNPAID, Purpose.PAID) and self.count_promised() and size > self.room():
            raise BlobQuotaExceeded(
                f"no room for {size} bytes beside the {self.count_promised()} that this node has reserved for models; "
                "wait for open tasks to end, or raise the node's --blob-capacity"
            )
        if offset == 0:
            self.incoming_path(root).unlink(missing_ok=True)
        self._free_space(size - offset, self.incoming_path(root), purpose, owner)
        upload = self._uploads[root] = Upload(self.incoming_path(root), root, size, owner, self._on_upload_end)
        return upload

    def _is_result(self, root: bytes, owner: str) -> bool:
        return self.policy.owes_result(owner) and not self.wanted.among([root])

    def _evict_requested(self, owner: str, size: int) -> None:
        """Free space for what a solver owes among its requested checkpoints, which nobody may ever read."""
        for root in self.policy.list_requested(owner):
            fits_quota = self._is_owing(owner) or self.charged(owner) + size <= self.quota()
            if fits_quota and size <= self.room():
                return
            self.evict([root])

    def _find_purpose(self, root: bytes, owner: str) -> Purpose:
        if owner == CACHED:
            return Purpose.FETCH
        if self._is_owing(owner) or self._is_result(root, owner):
            return Purpose.OWED
        return Purpose.PAID if self.policy.has_paid_work(owner) else Purpose.UNPAID

    def _check_account(self, owner: str, size: int) -> None:
        if not self._fits_quota(owner, size):
            raise BlobQuotaExceeded(
                f"{size} more bytes would exceed this node's quota of {self.account_capacity} per account, of which "
                f"open tasks and recent uploads take {self.charged(owner)}; wait for those, or raise the node's "
                "--blob-capacity"
            )

    def _fits_quota(self, owner: str, size: int) -> bool:
        if self.follows_disk:
            return True
        shared = sum(entry.size for entry in self._entries.values() if owner in entry.later_offers)
        if self.used(owner) + shared + size <= self.account_capacity:  # much quicker than asking the policy
            return True
        return self.charged(owner) + size <= self.account_capacity or self._is_owing(owner)

    def begin_fetch(self, root: bytes, size: int) -> PartialBlob:
        """Start or continue a fetch from peers; end it with `end_fetch`. Raises `BlobTooLarge` or ``OSError``."""
        path, is_reserved = self.fetching_path(root), self._is_reserved(root, size)
        if not is_reserved and any(
            root == reserved_root for blobs in self._reserved.values() for reserved_root, _ in blobs
        ):
            raise BlobTooLarge(size, f"blob {root.hex()} has {size} bytes, and another size was reserved for it")
        kept = path.stat().st_size if path.exists() else 0
        try:
            self._free_space(size - kept, path, Purpose.OWED if is_reserved else Purpose.FETCH, CACHED)
        except BlobQuotaExceeded as error:
            raise BlobTooLarge(size, str(error)) from None
        partial_blob = self._partial_blobs[root] = PartialBlob(path, root, size)
        return partial_blob

    def _free_space(self, size: int, target: Path, purpose: Purpose, uploader: str) -> None:
        """Evict interrupted parts, then unpinned blobs, until ``size`` more bytes of the part at ``target`` fit."""
        limit = self.limit()
        missing = self.used() + size - limit
        folders = (self._fetching,) if purpose is Purpose.FETCH else (self._fetching, self._incoming)
        if missing > 0:
            for path, kept in self._abandoned_blobs(*folders).items():
                if path != target:
                    path.unlink(missing_ok=True)
                    path.with_suffix(UNITS_SUFFIX).unlink(missing_ok=True)
                    missing -= kept
        if missing <= 0:
            return
        evictable = self._list_evictable(purpose, uploader, self._held())
        shortfall = missing - sum(self._entries[root].size for root in evictable)
        if shortfall > 0 and purpose is Purpose.OWED:  # evicting cannot keep the database's reserve whole
            borrowed = self.limit(purpose) - limit
            limit += borrowed
            missing -= borrowed
            shortfall -= borrowed
        if shortfall > 0 and self.is_limited_by_disk(purpose):
            raise explain_full_disk(size)
        if shortfall > 0:
            raise BlobQuotaExceeded(
                f"no room for {size} bytes: the store keeps at most {limit}, which is {shortfall} too few; "
                "wait for open tasks to end, or raise the node's --blob-capacity"
            )
        for root in evictable:
            if missing <= 0:
                return
            missing -= self._entries[root].size
            self.remove(root)

    def _list_evictable(self, purpose: Purpose, uploader: str, held: set[bytes]) -> list[bytes]:
        return [root for root in self.policy.list_evictable(purpose, uploader) if root not in held]

    def evict(self, roots: Collection[bytes]) -> None:
        """Delete those of some blobs that are neither pinned nor reserved."""
        if roots:
            for root in set(roots) - self._held():
                self.remove(root)

    def is_cached(self, root: bytes) -> bool:
        """Return whether a stored blob was only fetched, and uploaded by nobody."""
        return self._entries[root].owner == CACHED

    def adopt(self, root: bytes, owner: str) -> None:
        """Treat a stored blob as an account's new upload, beside those of others. Raises `BlobQuotaExceeded`."""
        entry = self._entries[root]
        if not self.policy.is_claimed(root):
            self._check_account(owner, entry.size)
        elif owner in entry.later_offers and not self._fits_quota(owner, 0):
            return  # its first offer took no quota, so renewing such offers could keep any amount
        if entry.owner == CACHED:
            self.path(root).with_suffix(OWNER_SUFFIX).write_text(owner)
            entry.owner = owner
        if entry.owner == owner:
            entry.was_requested = False
        else:
            claimants = set(self.policy.list_claimants(root))
            entry.later_offers = {account: at for account, at in entry.later_offers.items() if account in claimants}
        self._mark_used(entry)
        self._set_offered(root, owner, self.now())

    def release(self, root: bytes, account: str) -> None:
        """Note that an account's upload or offer has served its purpose, so that it no longer counts as recent."""
        self._set_offered(root, account, RELEASED)

    def _set_offered(self, root: bytes, account: str, offered_at: float) -> None:
        entry = self._entries[root]
        with contextlib.suppress(OSError):  # a cached blob has no owner's file, and the disk may be full
            if account == entry.owner:
                entry.offered_at = offered_at
                os.utime(self.path(root).with_suffix(OWNER_SUFFIX), (offered_at, offered_at))
            else:
                entry.later_offers[account] = offered_at
                self.path(root).with_suffix(OFFERS_SUFFIX).write_text(json.dumps(entry.later_offers))

    def _mark_used(self, entry: Entry) -> None:
        entry.used = self._tick()
        entry.used_at = self.now()

    def claim_copy(self, root: bytes, size: int) -> bool:
        """Return whether ``size`` more bytes may be copied out of a blob, and count them if so.

        All copies together get the blob's own size. They cost no bandwidth, so more could flush the store for free.
        """
        entry = self._entries.get(root)
        if entry is None or entry.copied + size > entry.size:
            return False
        entry.copied += size
        return True

    def _on_upload_end(self, upload: Upload, unit_roots: list[bytes] | None) -> None:
        self._uploads.pop(upload.root, None)
        if unit_roots is not None:
            self.path(upload.root).parent.mkdir(exist_ok=True)
            self.path(upload.root).with_suffix(OWNER_SUFFIX).write_text(upload.owner)
            self._write_unit_roots(upload.root, unit_roots)
            self._accept(upload.path, upload.root, upload.size, upload.owner)

    def end_fetch(self, partial_blob: PartialBlob, is_synced: bool) -> None:
        """Close a fetch: store its blob if it is complete and synced, or else keep the part for a later attempt."""
        partial_blob.close()
        del self._partial_blobs[partial_blob.root]
        if partial_blob.root in self._entries:  # it was uploaded meanwhile
            partial_blob.path.unlink(missing_ok=True)
            partial_blob.units_path.unlink(missing_ok=True)
        elif partial_blob.is_whole and is_synced:
            self.path(partial_blob.root).parent.mkdir(exist_ok=True)
            partial_blob.units_path.replace(self.path(partial_blob.root).with_suffix(UNITS_SUFFIX))
            self._accept(partial_blob.path, partial_blob.root, partial_blob.size, CACHED)

    def _accept(self, arrived: Path, root: bytes, size: int, owner: str) -> None:
        path = self.path(root)
        arrived.replace(path)
        sync_folder(path.parent)
        was_requested = bool(self.wanted.among([root]))
        self._entries[root] = Entry(size, owner, self._tick(), used_at=self.now(), was_requested=was_requested)
        self._set_offered(root, owner, self.now())
        self.wanted.forget(root)

    def _write_unit_roots(self, root: bytes, unit_roots: list[bytes]) -> None:
        self.path(root).with_suffix(UNITS_SUFFIX).write_bytes(b"".join(unit_roots))

    def unit_roots(self, root: bytes) -> list[bytes] | None:
        """Return a stored blob's unit roots, or None if they are lost and `index` must recompute them."""
        try:
            data = self.path(root).with_suffix(UNITS_SUFFIX).read_bytes()
        except FileNotFoundError:
            return None
        roots = [data[at : at + 32] for at in range(0, len(data), 32)]
        return roots if len(data) == 32 * unit_count(self._entries[root].size) else None

    async def index(self, root: bytes) -> list[bytes]:
        """Recompute a stored blob's unit roots, and return them. Raises as `pieces` does."""
        hasher = UnitHasher()
        async with contextlib.aclosing(self.pieces(root, 0, self.size(root) or 0)) as pieces:
            async for piece in pieces:
                hasher.update(piece)
        hasher.finish()
        self._write_unit_roots(root, hasher.unit_roots)
        return hasher.unit_roots

    def remove(self, root: bytes) -> None:
        """Delete a blob."""
        self._entries.pop(root, None)
        self.path(root).unlink(missing_ok=True)
        for suffix in (OWNER_SUFFIX, OFFERS_SUFFIX, UNITS_SUFFIX):
            self.path(root).with_suffix(suffix).unlink(missing_ok=True)

    def read(self, root: bytes, start: int, end: int) -> Iterator[bytes]:
        """Yield bytes ``start`` to ``end`` (exclusive) of a blob's file in pieces, and mark it as recently used."""
        self._mark_used(self._entries[root])
        with contextlib.suppress(OSError):
            os.utime(self.path(root))
        return read_pieces(self.path(root), start, end)

    async def pieces(self, root: bytes, start: int, end: int) -> AsyncGenerator[bytes, None]:
        """Yield bytes ``start`` to ``end`` (exclusive), a unit's length at a time, wherever the blob is kept.

        Raises `BlobUnavailable`, or ``OSError`` if the disk fails.
        """
        if root not in self._entries:
            raise BlobUnavailable(f"blob {root.hex()} has been dropped to make room")
        entry = self._entries[root]
        for piece in self.read(root, start, end):
            start += len(piece)
            entry.was_served |= start == entry.size
            yield piece
            await trio.lowlevel.checkpoint()

    def require_readable(self, root: bytes) -> None:
        """Raise `BlobUnavailable` if a stored blob is known to be out of reach. One on disk never is."""

    @contextlib.asynccontextmanager
    async def on_disk(self, root: bytes) -> AsyncIterator[Path]:
        """Provide a blob as a file for the length of the context. Raises as `pieces` does."""
        yield self.path(root)
