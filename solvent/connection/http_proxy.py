"""The network proxy that ``http_proxy``, ``https_proxy``, ``all_proxy`` and ``no_proxy`` select for a node."""

from __future__ import annotations

import socket
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv6Address, ip_address, ip_network
from urllib.parse import urlsplit
from urllib.request import getproxies

from solvent.errors import ProxyFailed

DEFAULT_PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True, repr=False)
class HttpProxy:
    """A proxy's URL, the environment variable that names it, and the host of the node behind it."""

    url: str
    variable: str
    node_host: str

    def __str__(self) -> str:
        scheme, _, location = self.url.partition("://")
        without_password = location.rpartition("@")[2]
        return f"the proxy {scheme}://{without_password}, which {self.variable} names"

    @property
    def can_tunnel(self) -> bool:
        return self.url.lower().startswith("http://")

    @property
    def tunnel_url(self) -> str:
        """The URL as ``websockets`` accepts it: without a path, and with a password, if only an empty one."""
        address = urlsplit(self.url)
        has_only_user = address.username is not None and address.password is None
        return f"http://{address.netloc.replace('@', ':@') if has_only_user else address.netloc}"

    def failure(self, node_url: str, reason: object) -> ProxyFailed:
        """Return the error for a node that cannot be reached through this proxy."""
        advice = f"check the proxy and the node's URL, or add {self.node_host} to no_proxy"
        return ProxyFailed(f"cannot reach {node_url} through {self} ({reason}); {advice}")


def find_http_proxy(scheme: str, host: str, port: int | None) -> HttpProxy | None:
    """Return the proxy for a node at an ``http`` or ``https`` address, or None to connect directly.

    A node on this machine is always reached directly: to a proxy, its address would mean the proxy's own machine.
    """
    host = host.lower().rstrip(".")
    if _is_this_machine(host):
        return None
    proxies = getproxies()
    exemptions = proxies.get("no", "").lower().replace(",", " ").split()
    if any(_is_exempted_by(entry, host, port or DEFAULT_PORTS[scheme]) for entry in exemptions):
        return None
    for kind in (scheme, "all"):
        if url := proxies.get(kind):
            return HttpProxy(url if "://" in url else f"http://{url}", f"{kind}_proxy", host)
    return None


def _is_this_machine(host: str) -> bool:
    try:
        address = ip_address(host)
    except ValueError:
        return host in ("localhost", socket.gethostname().lower()) or host.endswith(".localhost")
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        address = address.ipv4_mapped
    return address.is_loopback or address.is_unspecified


def _is_exempted_by(entry: str, host: str, port: int) -> bool:
    """Return whether an entry of ``no_proxy`` covers a node: ``*``, a network, or a host or domain with any port."""
    if entry == "*":
        return True
    with suppress(ValueError):
        return ip_address(host) in ip_network(entry, strict=False)
    try:
        address = urlsplit(entry if "://" in entry else f"//{entry}")
        if address.port not in (None, port):
            return False
    except ValueError:
        return False
    domain = (address.hostname or "").lstrip("*").strip(".")
    return host == domain or host.endswith(f".{domain}")
