"""Peer discovery: a node periodically asks each peer for addresses that the peer has reached.

Returned addresses enter the address book as unverified. They are dialled with the expected peer id, and passed on only
after they have responded. A response has at most `MAX_ADDRESSES`, each peer gets at most one every `ANSWER_SECONDS`,
and the address book's own limits keep one peer from filling it.
"""

from __future__ import annotations

from typing import Annotated

import trio
from cachetools import FIFOCache

from solvent.p2p.addresses import AddressBook, address_scope
from solvent.p2p.base_host import BaseHost
from solvent.p2p.interface import NetworkError, PeerId, RequestRefused
from solvent.runtime.codec import Bounds, decode, encode
from solvent.runtime.errors import CodecError

PROTOCOL = "/peers/1"
MAX_ADDRESSES = 16
ASK_SECONDS = 60.0
"""How often each peer is asked."""
ANSWER_SECONDS = 20.0
_ADDRESS_BYTES = 200
_ANSWER_BYTES = MAX_ADDRESSES * (_ADDRESS_BYTES + 3) + 8
_TIMEOUT = 10.0
_REMEMBERED = 1024
_MALFORMED_POINTS = -50

Addresses = Annotated[tuple[Annotated[str, Bounds(max_length=_ADDRESS_BYTES)], ...], Bounds(max_length=MAX_ADDRESSES)]


class PeerExchange:
    """Requests and serves peer addresses for one host, rate-limited by peer. Mutable."""

    def __init__(self, host: BaseHost, book: AddressBook) -> None:
        self._host, self._book = host, book
        self._answered: FIFOCache[PeerId, float] = FIFOCache(_REMEMBERED)
        host.serve(PROTOCOL, self._answer)

    async def _answer(self, peer: PeerId, question: bytes) -> bytes:
        now = trio.current_time()
        if question or now < self._answered.get(peer, 0.0) + ANSWER_SECONDS:
            raise RequestRefused("rate limit exceeded; retry later")
        self._answered[peer] = now
        address = self._host.address_of(peer)
        return encode(tuple(self._book.sample(MAX_ADDRESSES, address_scope(address) if address else 0)))

    async def ask(self, peer: PeerId) -> None:
        """Request addresses from a peer, and store them. Raises `NetworkError` if it does not respond."""
        answer = await self._host.request(peer, PROTOCOL, b"", limit=_ANSWER_BYTES, timeout=_TIMEOUT)
        try:
            addresses: tuple[str, ...] = decode(answer, Addresses)
        except CodecError as error:
            self._host.report(peer, _MALFORMED_POINTS, f"not a list of addresses: {error}")
            raise NetworkError(f"not a list of addresses: {error}") from None
        self._book.learn_from(self._host.address_of(peer) or "127.0.0.1", addresses)
