"""Relaying blobs between peers that cannot dial each other, such as two nodes behind NAT.

A node that lacks a blob searches the peers that the requester cannot dial (`solvent.node.blobs.search`), and passes a
holder's units on, each after verifying it. It stores nothing. Both ends see only the ordinary blob protocols, so they
need not know of relays.

Units are read from the holder as fast as it sends them, into a bounded buffer. A requester that reads slowly therefore
occupies none of the few streams to the holder.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing
from weakref import WeakValueDictionary

import trio

from solvent.chain.network.messages import BlobUnit, BlobUnitsRequest, MalformedMessage, encode_message
from solvent.node.blobs.fetch import BAD_UNIT_POINTS, UNIT_SECONDS, Streams, request_units
from solvent.node.blobs.rates import SAVED_SECONDS, SharedRate
from solvent.node.blobs.search import HolderSearch, Route
from solvent.node.blobs.units import UNIT_BYTES, unit_count, unit_length
from solvent.node.blobs.window import RANGES
from solvent.p2p.interface import Host, NetworkError, PeerId, RequestFailed, RequestRefused
from solvent.rpc.node_view import RelayCounts

BUFFERED_UNITS = 256
"""Units that all streams together may hold, 64 MiB. Beyond that, each stream moves one unit at a time."""
STREAMS_PER_HOLDER = RANGES
"""Enough to fill a link. It leaves some of `Streams` to this node's own fetches."""
HOLDER_SECONDS = UNIT_SECONDS - 3.0
"""How long a holder may take for a unit. The requester waits longer, so that another holder can take over."""

logger = logging.getLogger("solvent.blobs")


class Relay:
    """A node's relay, which moves at most ``bandwidth`` bytes a second on average. Mutable; it counts in ``counts``."""

    def __init__(
        self, host: Host, streams: Streams, bandwidth: int, counts: RelayCounts, nursery: trio.Nursery
    ) -> None:
        self._host, self._streams, self._counts, self._nursery = host, streams, counts, nursery
        self._search = HolderSearch(host, nursery, self._prove_size)
        self._bandwidth = SharedRate(bandwidth)
        self._longest_batch = max(1, int(bandwidth * SAVED_SECONDS) // UNIT_BYTES)
        """In units. Short turns keep a low bandwidth from making other requesters time out."""
        self._buffered = 0
        self._holder_streams: WeakValueDictionary[PeerId, trio.CapacityLimiter] = WeakValueDictionary()

    async def find_size(self, requester: PeerId, root: bytes) -> int:
        """Return the proven size of a blob that can be relayed to a peer. Raises `RequestRefused`."""
        return (await self._find(requester, root, self._host.hidden_from(requester))).size

    async def _find(self, requester: PeerId, root: bytes, peers: Collection[PeerId]) -> Route:
        if not peers:
            raise RequestRefused("not here")
        try:
            route = await self._search.find(requester, root, peers)
        except RequestRefused:
            self._counts.refused += 1
            raise
        if route is None:
            self._counts.missing += 1
            raise RequestRefused("not here")
        self._counts.found += 1
        return route

    async def forward(self, requester: PeerId, request: BlobUnitsRequest) -> AsyncGenerator[bytes, None]:
        """Yield the requested units, verified and encoded. Raises `RequestRefused`."""
        root, peers = request.root, self._host.hidden_from(requester)
        route = self._search.get_route(root, peers) or await self._find(requester, root, peers)
        position, stop = request.first, min(request.first + request.count, unit_count(route.size))
        untried = set(peers)
        self._counts.streams += 1
        try:
            while position < stop:
                holder = self._choose_holder(route, untried)
                room = max(1, min(self._longest_batch, BUFFERED_UNITS - self._buffered))
                batch = range(position, min(position + room, stop))
                async with aclosing(self._read_ahead(requester, holder, root, route.size, batch)) as units:
                    async for unit in units:
                        yield encode_message(unit)
                        self._counts.bytes += len(unit.data)
                        position += 1
                if position < batch.stop:
                    untried.discard(holder)
                    route.on_failure(holder)
        finally:
            self._counts.streams -= 1

    def _choose_holder(self, route: Route, peers: set[PeerId]) -> PeerId:
        """Return the holder with the fewest open streams; a slow one collects them. Raises `RequestRefused`."""
        holders = route.holders & peers
        if not holders:
            raise RequestRefused("not available now")
        preferred = holders - route.unreliable or holders
        return min(sorted(preferred), key=lambda holder: self._get_streams(holder).borrowed_tokens)

    def _get_streams(self, holder: PeerId) -> trio.CapacityLimiter:
        return self._holder_streams.setdefault(holder, trio.CapacityLimiter(STREAMS_PER_HOLDER))

    async def _read_ahead(
        self, requester: PeerId, holder: PeerId, root: bytes, size: int, batch: range
    ) -> AsyncGenerator[BlobUnit, None]:
        """Yield units that another task reads from a holder; fewer if the holder fails."""
        sender, buffer = trio.open_memory_channel[BlobUnit](len(batch))
        scope = trio.CancelScope()

        async def read() -> None:
            try:
                with scope, sender:
                    async with aclosing(self._request(requester, holder, root, size, batch)) as units:
                        async for unit in units:
                            sender.send_nowait(unit)
            except MalformedMessage as error:
                self._host.report(holder, BAD_UNIT_POINTS, f"blob {root.hex()}: {error}")
            except NetworkError as error:
                logger.debug("relaying blob %s from %s: %s", root.hex(), holder, error)

        self._nursery.start_soon(read)
        self._buffered += len(batch)
        try:
            async for unit in buffer:
                yield unit
        finally:
            self._buffered -= len(batch)
            scope.cancel()

    async def _prove_size(self, requester: PeerId, holder: PeerId, root: bytes, size: int) -> None:
        """Read the last unit, which proves the size. Raises `NetworkError` or `MalformedMessage`."""
        count = unit_count(size)
        with trio.move_on_after(UNIT_SECONDS):
            if [unit async for unit in self._request(requester, holder, root, size, range(count - 1, count))]:
                return
        raise RequestFailed(f"it sent no unit of the {size} bytes it said there are")

    async def _request(
        self, requester: PeerId, holder: PeerId, root: bytes, size: int, batch: range
    ) -> AsyncGenerator[BlobUnit, None]:
        """Yield a holder's verified units, in the requester's turn. Raises `NetworkError` or `MalformedMessage`."""
        unused = sum(unit_length(size, index) for index in batch)
        await self._bandwidth.take(requester, unused)
        try:
            async with (
                self._get_streams(holder),
                self._streams.of(holder),
                aclosing(request_units(self._host, holder, root, size, batch, HOLDER_SECONDS)) as units,
            ):
                async for unit in units:
                    unused -= len(unit.data)
                    yield BlobUnit(unit.path, unit.data)
        except NetworkError:
            self._bandwidth.give_back(unused)  # or a peer that claims every blob would use the bandwidth up
            raise
