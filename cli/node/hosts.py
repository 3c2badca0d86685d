"""The hosts of ``solvent testnet --host``: where others find a node, and the interface on which it listens for them."""

from __future__ import annotations

import re
import socket
from contextlib import suppress
from ipaddress import ip_address

import click

LOOPBACK = "127.0.0.1"
ALL_IPV4, ALL_IPV6 = "0.0.0.0", "::"
NAME = re.compile(r"(?:[a-z0-9][a-z0-9-]{0,62}\.)*[a-z][a-z0-9-]{0,62}")
LONGEST_NAME = 120
"""What fits into a peer's address."""


class HostType(click.ParamType[str]):
    """An IPv4 address, an IPv6 address or a DNS name."""

    name = "host"

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        host = value.lower().removesuffix(".")
        if host == "localhost":
            return LOOPBACK
        if NAME.fullmatch(host) and len(host) <= LONGEST_NAME:
            return host
        if "%" not in host:  # a zone means nothing on another machine
            with suppress(ValueError):
                return str(ip_address(host.removeprefix("[").removesuffix("]")))
        raise click.BadParameter(f"{value!r} is not an IP address or a DNS name; give it without a scheme or port")


def is_name(host: str) -> bool:
    return NAME.fullmatch(host) is not None


def is_loopback(host: str) -> bool:
    return not is_name(host) and ip_address(host).is_loopback


def choose_interface(host: str) -> str:
    """Return the address for all interfaces, if a node at ``host`` has to listen there; otherwise "".

    A cloud machine, or one behind a router, does not own its public address, and so cannot bind it.
    """
    if is_name(host):
        return ALL_IPV6 if socket.has_dualstack_ipv6() else ALL_IPV4
    family, everywhere = (socket.AF_INET6, ALL_IPV6) if ":" in host else (socket.AF_INET, ALL_IPV4)
    try:
        with socket.socket(family) as probe:
            probe.bind((host, 0))
    except OSError:
        return everywhere
    return ""


def format_url(host: str, port: int) -> str:
    return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"
