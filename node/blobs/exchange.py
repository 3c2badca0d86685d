"""The blob exchange: serves a node's blobs, and fetches missing ones from its peers.

Users ask with `BlobExchange.find`. For one blob there is one fetch, however many ask for it. Peers fetch and never
push, and a node stores only what its own users ask for, or a validator whose sentry it is
(`solvent.node.blobs.sentries`). For other peers it may relay (`solvent.node.blobs.relay`).
"""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator

import trio
from cachetools import FIFOCache

from solvent.node.blobs.errors import BlobBusy, BlobMissing
from solvent.node.blobs.fetch import IDLE_SECONDS, Fetch, Streams
from solvent.node.blobs.relay import Relay
from solvent.node.blobs.server import BlobServer
from solvent.node.blobs.store import BlobStore
from solvent.node.config import RELAY_BANDWIDTH
from solvent.p2p.interface import Host
from solvent.rpc.node_view import RelayCounts

MAX_FETCHES = 8
"""Blobs that are fetched at once."""
MISSING_SECONDS = 2.0
"""For how long peers are not asked again for a blob that none of them held."""
_MAX_MISSING = 1024

logger = logging.getLogger("solvent.blobs")


class StoredBlob:
    """A blob that this node holds."""

    def __init__(self, store: BlobStore, root: bytes) -> None:
        """Open a stored blob. Raises `BlobMissing` or `BlobUnavailable`."""
        size = store.size(root)
        if size is None:
            store.wanted.note(root)
            raise BlobMissing(f"this node does not hold blob {root.hex()}")
        store.require_readable(root)
        self._store, self._root, self.size = store, root, size

    def read(self, start: int, end: int) -> AsyncGenerator[bytes, None]:
        """Yield bytes ``start`` to ``end`` (exclusive), in pieces. Raises `BlobUnavailable`."""
        return self._store.pieces(self._root, start, end)


class ArrivingBlob:
    """A blob that is being fetched, and whose size is proven."""

    def __init__(self, fetch: Fetch, size: int) -> None:
        self._fetch, self.size = fetch, size

    def read(self, start: int, end: int) -> AsyncGenerator[bytes, None]:
        """Yield bytes ``start`` to ``end`` (exclusive) as they arrive. Raises `BlobError` if the transfer stops."""
        return self._fetch.read(start, end)


class BlobExchange:
    """Serves this node's blobs to peers, and fetches theirs. Mutable; `run` must be running.

    ``relay_bandwidth`` is in bytes a second. With 0, nothing is relayed or searched for.
    """

    def __init__(
        self, host: Host, store: BlobStore, idle_seconds: float = IDLE_SECONDS, relay_bandwidth: int = RELAY_BANDWIDTH
    ) -> None:
        self._relay_bandwidth = relay_bandwidth
        self.relay_counts = RelayCounts()
        self._host, self._store, self._idle_seconds = host, store, idle_seconds
        self._server = BlobServer(host, store)
        self._fetches: dict[bytes, Fetch] = {}
        self._streams = Streams()
        self._missing: FIFOCache[bytes, float] = FIFOCache(_MAX_MISSING)
        self._nursery: trio.Nursery | None = None

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run fetches and the relay until cancelled. The fetches' partial data is kept."""
        try:
            async with trio.open_nursery() as self._nursery:
                if self._relay_bandwidth:
                    self._server.relay = Relay(
                        self._host, self._streams, self._relay_bandwidth, self.relay_counts, self._nursery
                    )
                task_status.started()
                await trio.sleep_forever()
        finally:
            self._nursery = self._server.relay = None

    async def find(self, root: bytes, is_owed: bool = False) -> StoredBlob | ArrivingBlob:
        """Return a blob to read, once its size is known. One that this node ``is_owed`` to hold does not wait for its
        users' fetches. Raises `BlobError`."""
        fetch = self.ensure_fetch(root, is_owed)
        if fetch is None:
            return StoredBlob(self._store, root)
        return ArrivingBlob(fetch, await fetch.size())

    def ensure_fetch(self, root: bytes, is_owed: bool) -> Fetch | None:
        """Start a blob's fetch or keep it alive, and return it; None if the blob is stored. Raises `BlobError`."""
        if self._store.size(root) is not None:
            return None
        fetch = self._fetches.get(root) or self._start(root, is_owed)
        fetch.touch()
        if is_owed:
            fetch.hurry()
        return fetch

    def _start(self, root: bytes, is_owed: bool) -> Fetch:
        if self._nursery is None or self._missing.get(root, 0.0) > trio.current_time():
            raise BlobMissing(f"neither this node nor a peer of it holds blob {root.hex()}")
        if len(self._fetches) >= MAX_FETCHES and not is_owed:
            raise BlobBusy(f"{MAX_FETCHES} blobs are being fetched from peers already; try again")
        fetch = self._fetches[root] = Fetch(root, self._host, self._store, self._streams, self._idle_seconds)
        self._nursery.start_soon(self._run, fetch)
        return fetch

    async def _run(self, fetch: Fetch) -> None:
        try:
            await fetch.run()
        except Exception:
            logger.exception("the fetch of blob %s failed", fetch.root.hex())
        finally:
            del self._fetches[fetch.root]
        if fetch.is_missing:
            self._store.wanted.note(fetch.root)
            self._missing[fetch.root] = trio.current_time() + MISSING_SECONDS
