"""Serving blobs to peers: their sizes, and their units with Merkle proofs.

Only complete blobs are served; a request for another goes to the relay (`solvent.node.blobs.relay`). Every unit is
hashed before it is sent, so that disk corruption loses the blob but does not lower this node's peer score.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import NoReturn, Protocol

import trio
from cachetools import LRUCache

from solvent.chain.network.messages import (
    BLOB_SIZE,
    BLOB_UNITS,
    BlobSize,
    BlobSizeRequest,
    BlobUnit,
    BlobUnitsRequest,
    M,
    MalformedMessage,
    decode_message,
    encode_message,
)
from solvent.node.blobs.errors import BlobUnavailable
from solvent.node.blobs.store import BlobStore
from solvent.node.blobs.units import UNIT_BYTES, compute_unit_root, unit_tree
from solvent.p2p.interface import Host, PeerId, RequestRefused
from solvent.runtime.trees import Tree

STREAMS_PER_PEER = 8
STREAMS = 64
"""Answers under way at once; more are refused as "busy". A peer's only one never is: else a few slow readers could keep
validators from a demanded state."""
BYTES_PER_SECOND = 64 * 1024 * 1024
"""What one peer is given on average; `BURST_BYTES` more at first."""
BURST_BYTES = 16 * 1024 * 1024
_TREES = 4
"""Trees kept between requests: 64 bytes for each unit of the blob."""
_MALFORMED_POINTS = -50

logger = logging.getLogger("solvent.blobs")


class BandwidthLimits:
    """Per-peer limits on a rate: of bytes by default, or of any amount. Mutable, bounded."""

    def __init__(self, per_second: int = BYTES_PER_SECOND, burst: int = BURST_BYTES) -> None:
        self._per_second, self._burst = per_second, burst
        self._spent: LRUCache[PeerId, tuple[float, float]] = LRUCache(1024)
        """Peer -> the amount beyond its due, and when that was."""

    def wait_for(self, peer: PeerId, size: int, now: float) -> float:
        """Count an amount of ``size``; return how many seconds the peer has to wait for it."""
        debt, since = self._spent.get(peer, (0.0, now))
        debt = max(0.0, debt - (now - since) * self._per_second) + size
        self._spent[peer] = (debt, now)
        return max(0.0, debt - self._burst) / self._per_second


class Forwarder(Protocol):
    """What answers for the blobs that a node lacks: a `solvent.node.blobs.relay.Relay`. Both raise `RequestRefused`."""

    async def find_size(self, requester: PeerId, root: bytes) -> int: ...
    def forward(self, requester: PeerId, request: BlobUnitsRequest) -> AsyncGenerator[bytes, None]: ...


class BlobServer:
    """The server of peers' blob requests. Mutable; it counts the responses in progress."""

    def __init__(self, host: Host, store: BlobStore) -> None:
        self._host, self._store = host, store
        self._trees: LRUCache[bytes, Tree] = LRUCache(_TREES)
        self._open: Counter[PeerId] = Counter()
        self._allowances = BandwidthLimits()
        self.relay: Forwarder | None = None
        host.serve(f"/{BLOB_SIZE}", self._tell_size)
        host.serve_stream(f"/{BLOB_UNITS}", self._send_units)

    def _read(self, kind: type[M], peer: PeerId, data: bytes) -> M:
        try:
            return decode_message(kind, data)
        except MalformedMessage as error:
            self._host.report(peer, _MALFORMED_POINTS, f"a malformed request: {error}")
            raise RequestRefused("malformed") from None

    def _require_relay(self) -> Forwarder:
        if self.relay is None:
            raise RequestRefused("not here")
        return self.relay

    async def _tell_size(self, peer: PeerId, data: bytes) -> bytes:
        root = self._read(BlobSizeRequest, peer, data).root
        size = self._store.size(root)
        if size is None:
            self._store.wanted.note(root)
            size = await self._require_relay().find_size(peer, root)
        return encode_message(BlobSize(size))

    async def _send_units(self, peer: PeerId, data: bytes) -> AsyncGenerator[bytes, None]:
        request = self._read(BlobUnitsRequest, peer, data)
        if self._open[peer] >= STREAMS_PER_PEER or (self._open[peer] and self._open.total() >= STREAMS):
            raise RequestRefused("busy")
        is_stored = self._store.size(request.root) is not None
        units = self._read_units(peer, request) if is_stored else self._require_relay().forward(peer, request)
        self._open[peer] += 1
        try:
            async with aclosing(units):
                async for unit in units:
                    yield unit
        finally:
            self._open[peer] -= 1
            if not self._open[peer]:
                del self._open[peer]

    async def _read_units(self, peer: PeerId, request: BlobUnitsRequest) -> AsyncGenerator[bytes, None]:
        try:
            tree = await self._tree(request.root)
            stop = min(request.first + request.count, tree.width)
            end = min(stop * UNIT_BYTES, self._store.size(request.root) or 0)
            async with aclosing(self._store.pieces(request.root, request.first * UNIT_BYTES, end)) as pieces:
                for index in range(request.first, stop):
                    unit = await self._read_unit(pieces)
                    if compute_unit_root(unit, tree.width == 1) != tree.node(0, index):
                        self._drop_damaged(request.root)
                    if wait := self._allowances.wait_for(peer, UNIT_BYTES, trio.current_time()):
                        await trio.sleep(wait)
                    yield encode_message(BlobUnit(tree.path(index), unit))
        except BlobUnavailable:
            raise RequestRefused("not available now") from None

    async def _tree(self, root: bytes) -> Tree:
        """Return the top of a blob's tree, from memory, from its file, or computed from the blob."""
        tree = self._trees.get(root)
        if tree is None:
            tree = unit_tree(self._store.unit_roots(root) or [])
            if tree.root != root:
                tree = unit_tree(await self._index(root))
            if tree.root != root:
                self._drop_damaged(root)
            self._trees[root] = tree
        return tree

    async def _index(self, root: bytes) -> list[bytes]:
        try:
            return await self._store.index(root)
        except OSError:
            raise RequestRefused("not here any more") from None

    async def _read_unit(self, pieces: AsyncGenerator[bytes, None]) -> bytes:
        """Return the next unit; empty for an empty blob, and for one that is cut short or unreadable."""
        try:
            return await anext(pieces, b"")
        except OSError:
            return b""

    def _drop_damaged(self, root: bytes) -> NoReturn:
        logger.error("blob %s is damaged in this node's store and was dropped", root.hex())
        self._store.remove(root)
        raise RequestRefused("damaged here")
