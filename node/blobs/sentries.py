"""Blobs for a validator behind sentries.

Nodes fetch blobs only from their direct peers. A validator with ``--reserved-only`` would therefore miss the states
that it must hold, and report honest solvers as withholding them. So it has its sentries fetch such a blob first, and
counts the blob as missing only if a sentry searched the network for it.

Only nodes with ``--reserved-only`` ask, and only the others answer, so a request is never passed on. A sentry answers
at once, and is polled: a peer may have only a few requests open, and stalled blobs must not take those of block sync.
"""

from __future__ import annotations

import logging
from collections.abc import Collection
from typing import Literal

import trio
from cachetools import FIFOCache

from solvent.chain.network.messages import (
    BLOB_RELAY,
    MAX_REQUEST_BYTES,
    BlobRelayStatus,
    BlobSizeRequest,
    MalformedMessage,
    decode_message,
    encode_message,
)
from solvent.node.blobs.errors import BlobError, BlobMissing, BlobTooLarge, BlobUnavailable
from solvent.node.blobs.exchange import ArrivingBlob, BlobExchange, StoredBlob
from solvent.node.blobs.fetch import ASK_SECONDS, Fetch
from solvent.p2p.interface import Host, NetworkError, PeerId, RequestRefused

WAIT_SECONDS = 20.0
"""How long one attempt waits for the sentries. Their fetches outlast it, and the next block starts another."""
_FIRST_PAUSE_SECONDS = 0.05
_LONGEST_PAUSE_SECONDS = 1.0
_MAX_OPEN_POLLS = 4
_MAX_TRACKED_FETCHES = 1024

logger = logging.getLogger("solvent.blobs")


class BlobRelay:
    """A sentry's side: it fetches blobs on request of its ``reserved`` peers. Mutable."""

    def __init__(self, host: Host, exchange: BlobExchange, reserved: Collection[PeerId]) -> None:
        self._host = host
        self._exchange = exchange
        self._reserved = reserved
        self._fetches: FIFOCache[tuple[PeerId, bytes], Fetch] = FIFOCache(_MAX_TRACKED_FETCHES)
        """The fetches whose end a peer has yet to hear of, oldest first."""
        host.serve(f"/{BLOB_RELAY}", self._answer)

    async def _answer(self, peer: PeerId, data: bytes) -> bytes:
        if peer not in self._reserved:
            raise RequestRefused("not a reserved peer of this node")
        try:
            status = BlobRelayStatus(self._poll(peer, decode_message(BlobSizeRequest, data).root), 0)
        except (BlobMissing, BlobUnavailable):
            if all(other.id in self._reserved for other in self._host.peers()):
                raise RequestRefused("this node has only reserved peers") from None
            status = BlobRelayStatus("missing", 0)
        except BlobTooLarge as error:
            status = BlobRelayStatus("too_large", error.size)
        except (BlobError, MalformedMessage) as error:
            raise RequestRefused(str(error)) from None
        return encode_message(status)

    def _poll(self, peer: PeerId, root: bytes) -> Literal["stored", "fetching"]:
        """Start or continue a fetch. Raises the `BlobError` that ended it since the last call."""
        previous = self._fetches.pop((peer, root), None)
        if previous is not None and previous.failure is not None:
            raise previous.failure
        fetch = self._exchange.ensure_fetch(root, is_owed=True)
        if fetch is None:
            return "stored"
        self._fetches[peer, root] = fetch
        return "fetching"


class Sentries:
    """The side of a node with ``--reserved-only``: it takes all its peers for sentries."""

    def __init__(self, host: Host, exchange: BlobExchange) -> None:
        self._host = host
        self._exchange = exchange
        self._polls = trio.CapacityLimiter(_MAX_OPEN_POLLS)

    async def find(self, root: bytes) -> StoredBlob | ArrivingBlob:
        """Return a blob that this node must hold, after its sentries have tried to fetch it.

        :raises BlobMissing: A sentry searched for it, and does not have it yet.
        :raises BlobError: No sentry could search for it, or one cannot store it. That says nothing about its owner.
        """
        statuses = await self._wait_for(root)
        try:
            return await self._exchange.find(root, is_owed=True)
        except BlobMissing:
            if size := max((status.size for status in statuses), default=0):
                raise BlobTooLarge(size, f"a sentry has no room for {size} bytes; raise its --blob-capacity") from None
            if not statuses:
                advice = "a sentry needs this node in its --reserved-nodes, and other peers"
                raise BlobError(f"no peer has it, and none could search for it; {advice}") from None
            raise

    async def _wait_for(self, root: bytes) -> list[BlobRelayStatus]:
        """Poll until a sentry has the blob, none is fetching it, or the time is up. Return their last statuses."""
        deadline = trio.current_time() + WAIT_SECONDS
        pause = _FIRST_PAUSE_SECONDS
        statuses: dict[PeerId, BlobRelayStatus] = {}
        fetching = [peer.id for peer in self._host.peers()]
        while True:
            async with trio.open_nursery() as nursery:
                for peer in fetching:
                    nursery.start_soon(self._poll, peer, root, statuses)
            fetching = [peer for peer, status in statuses.items() if status.state == "fetching"]
            is_stored = any(status.state == "stored" for status in statuses.values())
            if is_stored or not fetching or trio.current_time() >= deadline:
                return list(statuses.values())
            await trio.sleep(pause)
            pause = min(2 * pause, _LONGEST_PAUSE_SECONDS)

    async def _poll(self, peer: PeerId, root: bytes, statuses: dict[PeerId, BlobRelayStatus]) -> None:
        """Update a sentry's entry in ``statuses``. One that refuses or fails has none."""
        request = encode_message(BlobSizeRequest(root))
        statuses.pop(peer, None)
        try:
            async with self._polls:
                data = await self._host.request(
                    peer, f"/{BLOB_RELAY}", request, limit=MAX_REQUEST_BYTES, timeout=ASK_SECONDS
                )
            statuses[peer] = decode_message(BlobRelayStatus, data)
        except (NetworkError, MalformedMessage) as error:
            logger.info("%s did not search for blob %s: %s", peer, root.hex(), error)
