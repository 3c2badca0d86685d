"""Whose request it is, if it comes through a reverse proxy.

Anybody can send a forwarding header. So the client's address is taken only from ``X-Forwarded-For``, and only as far as
trusted proxies wrote it.
"""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from starlette.datastructures import Headers

from solvent.rpc.transport.settings import Network


def is_trusted(address: str, trusted: Sequence[Network]) -> bool:
    """Return whether an address is that of a trusted reverse proxy."""
    parsed = _parse(address) if trusted else None
    return parsed is not None and any(parsed in network for network in trusted)


def find_client(peer: str, headers: Headers, trusted: Sequence[Network]) -> str:
    """Return the client's address: the last hop before ``peer`` that is no trusted proxy.

    Each proxy appends the address that it saw, so whatever precedes that hop is the client's own claim.
    """
    hops = ",".join(headers.getlist("x-forwarded-for")).split(",")
    while hops and is_trusted(peer, trusted) and (before := _parse(hops.pop().strip())) is not None:
        peer = str(before)
    return peer


def rate_key(address: str) -> str:
    """Return what a client's rate limits are counted under: its address or, since one host has a whole /64, that."""
    parsed = _parse(address) if ":" in address else None
    return str(ip_network((parsed, 64), strict=False) if isinstance(parsed, IPv6Address) else parsed or address)


def _parse(text: str) -> IPv4Address | IPv6Address | None:
    try:
        address = ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
