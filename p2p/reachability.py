"""Which of a node's peers cannot dial each other, as far as the node can tell. It does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping

from solvent.p2p.addresses import Address, address_scope, parse_address
from solvent.p2p.interface import Peer, PeerId


def list_hidden(peers: Collection[Peer], confirmed: Mapping[PeerId, Address], requester: Peer) -> list[PeerId]:
    """Return the peers that ``requester`` cannot dial, or none if it could not dial this node either.

    ``confirmed`` has the address at which each peer was reached. One that several peers share counts for none of them:
    a router or a container's proxy leads it to one node at most.
    """
    origin = parse_address(requester.address).host
    dialled_from = [parse_address(peer.address).host for peer in peers if peer.inbound]
    if not any(address_scope(host) >= address_scope(origin) for host in dialled_from):
        return []
    claims = Counter((address.host, address.port) for address in confirmed.values())
    diallable = {
        peer
        for peer, address in confirmed.items()
        if claims[address.host, address.port] == 1 and _can_dial(origin, address.host)
    }
    return [peer.id for peer in peers if peer.id not in diallable and peer.id != requester.id]


def _can_dial(origin: str, target: str) -> bool:
    """Return whether one IP address reaches another: they are of one family, and the target is no more private."""
    return (":" in origin) == (":" in target) and address_scope(target) >= address_scope(origin)
