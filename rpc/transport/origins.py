"""CORS policy: which web origins may call this node. Only browsers send an origin.

By default, the node accepts local origins, and its own page when accessed by IP address (not by host name, since anyone
can point a name at this machine). ``--rpc-cors`` lists other origins, or ``all``.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from urllib.parse import urlsplit

LOCAL_NAMES = ("localhost", "127.0.0.1", "::1")


class Origins:
    """The CORS policy. ``allowed`` are origins such as ``https://example.org``, or ``all``."""

    def __init__(self, allowed: tuple[str, ...] = ()) -> None:
        self._everybody = "all" in allowed
        self._allowed = {origin.rstrip("/").lower() for origin in allowed}

    def allows(self, origin: str | None, host: str | None) -> bool:
        """Return whether to answer a request from ``origin`` to ``host``. One without an origin is not from a page."""
        if origin is None or self._everybody or origin.lower() in self._allowed:
            return True
        try:
            page, here = urlsplit(origin), urlsplit(f"//{host or ''}")
            name = page.hostname or ""
        except ValueError:
            return False
        if page.scheme not in ("http", "https"):
            return False
        return name in LOCAL_NAMES or (page.netloc.lower() == here.netloc.lower() and _is_address(name))


def _is_address(name: str) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True


def cors_headers(origin: str | None) -> Mapping[str, str]:
    """Return the CORS headers that let a page read the response."""
    if origin is None:
        return {}
    return {
        "Access-Control-Allow-Origin": origin,
        "Access-Control-Allow-Methods": "GET, HEAD, POST, PUT, OPTIONS",
        "Access-Control-Allow-Headers": "Content-Type, Authorization, Content-Range, Range",
        "Access-Control-Expose-Headers": "Content-Range, Upload-Offset",
        "Access-Control-Max-Age": "600",
        "Vary": "Origin",
    }
