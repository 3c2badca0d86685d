"""The libp2p identify and ping protocols, with size limits: a peer's listen addresses, chain and liveness."""

from __future__ import annotations

import logging
import re
from typing import NamedTuple

import trio
from libp2p.host.ping import ID as PING
from libp2p.identity.identify.pb.identify_pb2 import Identify
from multiaddr import Multiaddr

from solvent.p2p.addresses import ALL_INTERFACES, Address, address_scope, parse_address
from solvent.p2p.containment import GuardedHost
from solvent.p2p.dial_back import is_libp2p_node
from solvent.p2p.engine import resolve
from solvent.p2p.interface import AddressInvalid, Limits, PeerId
from solvent.p2p.requests import Malformed, Pipe, open_pipe

_log = logging.getLogger(__name__)
_RECORD_BYTES = 16 * 1024
_ADDRESSES = 8
PACED = "/paced/1"
"""A protocol without requests. The previous release's nodes begin a download slowly from a peer that omits it."""
_NETWORK = re.compile(r"/solvent/\w{1,64}(?=/)", re.ASCII)
OTHER_CHAIN_BAN_MILLISECONDS = 60_000
"""How long a node of another chain is refused: soon its owner may have given it the right genesis file."""
PARTING_SECONDS = 1.0
"""What it has before that to find out the same, and to tell its owner."""


class Identity(NamedTuple):
    """A peer's listen addresses, and the prefix of its Solvent protocols: ``/solvent/GENESIS``.

    ``public`` is its first address, if that is not at the IP address where it was seen. It is unverified.
    """

    addresses: list[Address]
    networks: set[str]
    public: Address | None = None


async def read_identity(pipe: Pipe, peer: PeerId, seen_at: str) -> Identity:
    """Return a peer's identity, with only the TCP addresses at the IP address where it was ``seen_at``.

    A peer that listens on all interfaces is reachable at that one. Another address must pass `confirm` first, or every
    node that hears of it would dial it.
    """
    data = await pipe.receive_varint_prefixed(_RECORD_BYTES)
    record = Identify()
    try:
        record.ParseFromString(data)
    except Exception:
        raise Malformed("a malformed identify record") from None
    addresses: list[Address] = []
    public = None
    for raw in record.listen_addrs[:_ADDRESSES]:
        try:
            address = parse_address("/".join(str(Multiaddr(bytes(raw))).split("/")[:5]))
        except (AddressInvalid, ValueError, KeyError, TypeError):
            continue
        if address.host in (seen_at, *ALL_INTERFACES):
            addresses.append(Address("ip6" if ":" in seen_at else "ip4", seen_at, address.port, peer))
        elif not addresses and public is None:
            public = Address(address.kind, address.host, address.port, peer)
    networks = {match[0] for protocol in record.protocols if (match := _NETWORK.match(str(protocol)))}
    return Identity(addresses, networks, public)


async def confirm(public: Address, seen_at: str) -> Address | None:
    """Return a peer's public address as an IP address, if a libp2p node answers there.

    It costs the address one connection for each of the peer's own. An address of a smaller scope than the peer's, such
    as one on this machine, is never dialled.
    """
    place = next(
        (resolved for resolved in await resolve(public) if address_scope(resolved.host) >= address_scope(seen_at)), None
    )
    return place if place is not None and await is_libp2p_node(place.host, place.port) else None


async def is_alive(host: GuardedHost, peer: PeerId, question: bytes, limits: Limits) -> bool:
    """Return whether a peer repeats 32 random bytes in time."""
    try:
        with trio.move_on_after(limits.ping_timeout_seconds):
            async with open_pipe(host, peer, str(PING)) as pipe:
                await pipe.send_raw(question)
                return await pipe.receive_exactly(len(question)) == question
    except Exception as error:
        _log.debug("ping of %s: %r", peer, error)
    return False
