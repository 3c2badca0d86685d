"""A relay's search for a blob among the peers that its requester cannot dial.

The question is the ordinary one for a blob's size, so it marks the blob as wanted at each peer that lacks it. A peer
counts as a holder only once the size is proven, since the requester would penalize the relay for a false one.

The holders are asked again for each requester. That notices a blob that is gone, and the requester, which sizes its
window by the time of the answer, measures the round trip of both links.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field
from weakref import WeakValueDictionary

import trio
from cachetools import FIFOCache

from solvent.chain.network.messages import MalformedMessage
from solvent.node.blobs.fetch import ASK_SECONDS, BAD_UNIT_POINTS, ask_size
from solvent.node.blobs.rates import SharedRate
from solvent.node.blobs.server import BandwidthLimits
from solvent.p2p.interface import Host, NetworkError, PeerId, RequestRefused

ANSWER_SECONDS = ASK_SECONDS - 1.5
"""How long a requester waits for a search. The search outlasts that, so a slow holder is found by the next request."""
LIKELY_SECONDS = 1.0
"""How long the likely holders have before all other peers are asked."""
QUESTIONS_PER_SECOND = 200
"""Questions of all searches together."""
MISSES_PER_SECOND, MISSES_AT_ONCE = 3, 300
"""One requester's searches that find nothing: on average, and after a pause."""
WASTED_PER_SECOND, WASTED_AT_ONCE = 40, 1000
"""The questions of those searches, which is the tighter limit on a relay with many peers."""
SEARCHES_PER_PEER = 8
"""Searches that one requester may wait for. Its other requests to this node must remain free for blocks."""
QUESTIONS_PER_PEER = 4
"""Open questions to one peer, which refuses requests beyond ``Limits.requests_per_peer``, also those for blocks."""
_REMEMBERED = 1024

logger = logging.getLogger("solvent.blobs")
Prove = Callable[[PeerId, PeerId, bytes, int], Awaitable[None]]
"""Takes a requester, a peer, a root and a size. Raises `NetworkError` or `MalformedMessage` unless the peer proves the
size."""


@dataclass
class Route:
    """A blob's proven size, and the peers that said that they hold it. Mutable."""

    size: int
    holders: set[PeerId] = field(default_factory=set)
    unreliable: set[PeerId] = field(default_factory=set)
    """Peers that have failed to send it. They come last, or one that only claims the blob would hide its holders."""

    def on_failure(self, peer: PeerId) -> None:
        """Drop a holder until it claims the blob again."""
        self.holders.discard(peer)
        self.unreliable.add(peer)


@dataclass
class _Search:
    """One search. Mutable. ``awaited`` are the peers that have yet to answer, and are worth waiting for."""

    requester: PeerId
    root: bytes
    awaited: set[PeerId]
    route: Route | None = None
    has_reliable_holder: bool = False
    is_over: trio.Event = field(default_factory=trio.Event)
    changed: trio.Event = field(default_factory=trio.Event)

    async def wait_for(self, peers: Collection[PeerId]) -> None:
        """Wait until a reliable holder is found, or none of these peers is awaited."""
        while not self.has_reliable_holder and not self.awaited.isdisjoint(peers):
            await self.changed.wait()

    def on_answer(self, peer: PeerId) -> None:
        self.awaited.discard(peer)
        self.changed.set()
        self.changed = trio.Event()


class HolderSearch:
    """The searches of one relay, and the routes that they found. Mutable, bounded."""

    def __init__(self, host: Host, nursery: trio.Nursery, prove: Prove) -> None:
        self._host = host
        self._nursery = nursery
        self._prove = prove
        self._routes: FIFOCache[bytes, Route] = FIFOCache(_REMEMBERED)
        self._last_holder: FIFOCache[PeerId, PeerId] = FIFOCache(_REMEMBERED)
        """By requester. A model is many blobs of one holder, and one question for each is cheaper than a search."""
        self._late: set[PeerId] = set()
        """Peers whose last answer came too late. They are asked but not awaited, or one would delay every miss."""
        self._searches: dict[bytes, _Search] = {}
        self._waiting: Counter[PeerId] = Counter()
        self._questions = SharedRate(QUESTIONS_PER_SECOND)
        self._misses = BandwidthLimits(MISSES_PER_SECOND, MISSES_AT_ONCE)
        self._wasted = BandwidthLimits(WASTED_PER_SECOND, WASTED_AT_ONCE)
        self._open: WeakValueDictionary[PeerId, trio.Semaphore] = WeakValueDictionary()

    def get_route(self, root: bytes, peers: Collection[PeerId]) -> Route | None:
        """Return a blob's route, if one of these peers is among its holders."""
        route = self._routes.get(root)
        return None if route is None or route.holders.isdisjoint(peers) else route

    async def find(self, requester: PeerId, root: bytes, peers: Collection[PeerId]) -> Route | None:
        """Search these peers, for at most `ANSWER_SECONDS`. Raises `RequestRefused` beyond `SEARCHES_PER_PEER`."""
        if self._waiting[requester] >= SEARCHES_PER_PEER:
            raise RequestRefused("busy")
        self._waiting[requester] += 1
        search = _Search(requester, root, set(peers) - self._late)
        try:
            with trio.move_on_after(ANSWER_SECONDS):
                if self.get_route(root, peers) is None:
                    # A refusal would bring the next request at once, and each costs CPU time.
                    await trio.sleep(self._count_misses(requester, 0, 0))
                # Joining a search instead of starting another ends a question that relays have passed round in a loop.
                if (earlier := self._searches.get(root)) is not None:
                    await earlier.is_over.wait()
                    if earlier.route is None:
                        return None
                await self._run(search, peers)
            return search.route
        finally:
            self._waiting -= Counter([requester])

    async def _run(self, search: _Search, peers: Collection[PeerId]) -> None:
        """Ask the likely holders, and then the other peers unless one of those has the blob."""
        root, requester = search.root, search.requester
        known = self.get_route(root, peers)
        hints = known.holders if known is not None else {self._last_holder.get(requester)}
        likely = [peer for peer in peers if peer in hints]
        others = [peer for peer in peers if peer not in hints]
        if known is not None:
            search.awaited.update(likely)
        self._searches.setdefault(root, search)
        try:
            await self._ask_all(search, likely)
            with trio.move_on_after(LIKELY_SECONDS):
                await search.wait_for(likely)
            if not search.has_reliable_holder:
                await self._ask_all(search, others)
                await search.wait_for(peers)
        finally:
            search.is_over.set()
            if self._searches.get(root) is search:
                del self._searches[root]
            if search.route is None:
                self._count_misses(requester, 1, len(peers))

    def _count_misses(self, requester: PeerId, searches: int, questions: int) -> float:
        """Count searches that found nothing. Return the seconds that the requester's next search must wait."""
        now = trio.current_time()
        return max(self._misses.wait_for(requester, searches, now), self._wasted.wait_for(requester, questions, now))

    async def _ask_all(self, search: _Search, peers: Collection[PeerId]) -> None:
        if peers:
            await self._questions.take(search.requester, len(peers))
        for peer in peers:
            self._nursery.start_soon(self._ask, search, peer)

    async def _ask(self, search: _Search, peer: PeerId) -> None:
        """Ask one peer, and add it to the blob's route or remove it."""
        began, is_holder = trio.current_time(), False
        try:
            with trio.fail_after(ASK_SECONDS):
                async with self._open.setdefault(peer, trio.Semaphore(QUESTIONS_PER_PEER)):
                    size = await ask_size(self._host, peer, search.root)
            await self._add_holder(search, peer, size)
            is_holder = True
        except MalformedMessage as error:
            self._host.report(peer, BAD_UNIT_POINTS, f"blob {search.root.hex()}: {error}")
        except (NetworkError, trio.TooSlowError) as error:
            logger.debug("blob %s at %s: %r", search.root.hex(), peer, error)
        if not is_holder and (route := self._routes.get(search.root)) is not None:
            route.holders.discard(peer)
        if trio.current_time() - began > ANSWER_SECONDS:
            self._late = (self._late | {peer}) & self._get_connected()
        else:
            self._late.discard(peer)
        search.on_answer(peer)

    async def _add_holder(self, search: _Search, peer: PeerId, size: int) -> None:
        """Record a peer that claims a size, once that is proven. Raises as `Prove` does."""
        if search.root not in self._routes:
            await self._prove(search.requester, peer, search.root, size)
        route = self._routes.get(search.root) or Route(size)
        if size != route.size:
            raise MalformedMessage(f"it said {size} bytes, and there are {route.size}")
        connected = self._get_connected()
        route.holders = (route.holders | {peer}) & connected
        route.unreliable &= connected
        self._routes[search.root] = route
        search.route = route
        if peer not in route.unreliable and not search.has_reliable_holder:
            search.has_reliable_holder = True
            self._last_holder[search.requester] = peer

    def _get_connected(self) -> set[PeerId]:
        return {peer.id for peer in self._host.peers()}
