"""The dial-back protocol: a node asks a peer to connect to it, to learn whether it is reachable from outside.

The peer dials only the IP address that the request came from, at a limited rate, and sends only the start of the libp2p
handshake. It therefore cannot be used to probe third parties.
"""

from __future__ import annotations

from typing import Annotated

import trio
from cachetools import FIFOCache

from solvent.p2p.base_host import BaseHost
from solvent.p2p.interface import Host, PeerId, RequestRefused
from solvent.runtime.codec import Bounds, decode, encode
from solvent.runtime.errors import CodecError

PROTOCOL = "/reach/1"
GREETING = b"\x13/multistream/1.0.0\n"
"""What each side of a libp2p connection says first."""
AGAIN_SECONDS = 5.0
"""Between two answers to one address."""
DIAL_SECONDS = 5.0
_REMEMBERED = 1024

Port = Annotated[int, Bounds(ge=1, le=65535)]


class DialBack:
    """Serves dial-back requests for one host, rate-limited by address. Mutable."""

    def __init__(self, host: BaseHost) -> None:
        self._host = host
        self._answered: FIFOCache[str, float] = FIFOCache(_REMEMBERED)
        host.serve(PROTOCOL, self._answer)

    async def _answer(self, peer: PeerId, question: bytes) -> bytes:
        address, now = self._host.address_of(peer), trio.current_time()
        try:
            port: int = decode(question, Port)
        except CodecError as error:
            raise RequestRefused(f"not a port: {error}") from None
        if not address or now < self._answered.get(address, 0.0) + AGAIN_SECONDS:
            raise RequestRefused("rate limit exceeded; retry later")
        self._answered[address] = now
        return encode(await is_libp2p_node(address, port))


async def is_libp2p_node(address: str, port: int) -> bool:
    """Return whether a libp2p node answers at an address."""
    with trio.move_on_after(DIAL_SECONDS):
        try:
            async with await trio.open_tcp_stream(address, port) as stream:
                await stream.send_all(GREETING)
                heard = b""
                while len(heard) < len(GREETING) and (more := await stream.receive_some(len(GREETING))):
                    heard += more
                return heard.startswith(GREETING)
        except (OSError, trio.BrokenResourceError):
            return False
    return False


async def ask_whether_reached(host: Host, peer: PeerId, port: int) -> bool:
    """Return whether a peer can reach this machine at ``port``. Raises `NetworkError` if it does not respond."""
    answer = await host.request(peer, PROTOCOL, encode(port), limit=8, timeout=2 * DIAL_SECONDS)
    return answer == encode(True)
