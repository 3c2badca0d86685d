"""The URL policy for untrusted URLs, which protects workers from server-side request forgery (SSRF).

A task's submitter can make every worker request a URL. The worker's own machine, its local network and the cloud's
metadata service trust such requests by their origin. So a URL may point only to public addresses, and may not name a
privileged port of another protocol, a file or a password. The operator allows more by URL prefix, for example for a
private data server or a folder of datasets (`Reach.allowed`).

``ipfs://CID/path`` becomes a request to the operator's gateway, and ``s3://bucket/key`` one to the operator's S3
endpoint. The submitter chooses neither.

By default, a download:

- connects only to public addresses, checked at connect time and after each redirect: no loopback, private network or
  cloud metadata service;
- uses only ports 80, 443, and 1024 and above;
- reads no local files, and uses no credentials, cookies or proxies;
- rejects oversized or compressed HTTP responses;
- times out after one minute plus one second per 128 KiB (for a checkpoint, 20 seconds plus one per 512 KiB), or before
  its deadline. Rate limits can add five minutes.

An allowed prefix lifts the rules for addresses, ports and files. S3 requests are anonymous, except under one.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import SplitResult, quote, unquote, urlsplit

from solvent.errors import UrlRefused

LONGEST_URL = 8192
PORTS = {"http": 80, "https": 443}
FIRST_FREE_PORT = 1024
"""Below this port only HTTP's are allowed: other services (mail, printers) may take a request for a command."""
PUBLIC_GATEWAY = "https://ipfs.io"
NAT64 = ipaddress.ip_network("64:ff9b::/96")
INSIDE = tuple(map(ipaddress.ip_network, ("192.0.0.0/24", "168.63.129.16/32", "fec0::/10")))
"""Internal networks that older Pythons report as global: Oracle's and Azure's host services, and site-local IPv6."""
CONTENT_ID = re.compile(r"[A-Za-z0-9]{10,128}")
BUCKET = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]")


@dataclass(frozen=True)
class Reach:
    """The operator's policy for URLs: what a download may reach.

    The name is part of the ``repr`` of a `Request`, and so of the released signature of `solvent.submit`.
    """

    allowed: tuple[str, ...] = ()
    """Trusted URL prefixes, such as ``http://10.0.0.5:9000/data/``, ``file:///srv/data/`` or ``s3://mine/``. They may
    point to any address; ``s3`` ones use this machine's credentials.
    """
    gateway: str = PUBLIC_GATEWAY
    """The IPFS gateway, which serves ``GATEWAY/ipfs/CID/path``."""
    s3_endpoint: str = ""
    """The endpoint for ``s3://`` URLs; empty for Amazon S3."""


PUBLIC_ONLY = Reach()


@dataclass(frozen=True)
class Target:
    """A URL that may be fetched. If ``is_trusted``, the operator has allowed it and its address is not checked."""

    scheme: str
    url: str
    is_trusted: bool


def admit_url(url: str, reach: Reach) -> Target:
    """Check a URL's text against the policy; its address is checked on connecting. Raises `UrlRefused`."""
    if len(url) > LONGEST_URL or not all("!" <= letter <= "~" for letter in url) or "\\" in url:
        raise UrlRefused(
            f"invalid URL of {len(url)} characters: at most {LONGEST_URL} printable ASCII characters are allowed, "
            "without spaces or backslashes"
        )
    try:
        address = urlsplit(url)
        port = address.port
    except ValueError as error:
        raise UrlRefused(f"{url}: {error}") from None
    if address.username is not None or address.password is not None:
        raise UrlRefused(
            f"{address.scheme}://{address.hostname}: a public URL must not contain a user name or password"
        )
    content = f"{_address_of(reach.gateway)}/ipfs/"  # a gateway redirects within itself
    trusted = any(_is_below(address, prefix) for prefix in (*reach.allowed, content))
    if address.scheme == "ipfs":
        return Target("http", _gateway_url(address, reach.gateway), is_trusted=True)
    if address.scheme == "s3":
        if not BUCKET.fullmatch(address.netloc) or len(address.path) < 2:
            raise UrlRefused(f"{url} is not of the form s3://bucket/key")
        return Target("s3", f"{address.netloc}{unquote(address.path)}", trusted)
    if address.scheme == "file" and trusted:
        return Target("file", str(_require_inside(Path(unquote(address.path)), reach.allowed)), is_trusted=True)
    if address.scheme not in PORTS:
        raise UrlRefused(
            f"{url}: {address.scheme or 'such'} URLs are not allowed; the operator can allow file URLs with --allow-url"
        )
    if not address.hostname:
        raise UrlRefused(f"{url} has no host")
    if not trusted and port is not None and port < FIRST_FREE_PORT and port not in PORTS.values():
        raise UrlRefused(f"{url}: port {port} is reserved for another protocol; use 80, 443 or 1024 and above")
    return Target("http", address._replace(fragment="").geturl(), trusted)


def is_public(address: str) -> bool:
    """Return whether an IP address is reachable from the public internet."""
    try:
        ip = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return False
    if isinstance(ip, ipaddress.IPv6Address):
        inner = ip.ipv4_mapped or ip.sixtofour or (ip.teredo or (None, None))[1]
        if inner is None and ip in NAT64:
            inner = ipaddress.IPv4Address(int(ip) & 0xFFFFFFFF)
        if inner is not None:
            return is_public(str(inner))
    is_inside = any(ip in network for network in INSIDE)
    return ip.is_global and not (is_inside or ip.is_multicast or ip.is_reserved)


def _is_below(address: SplitResult, prefix: str) -> bool:
    """Return whether a URL is the prefix's file or lies in its folder. A path with ``..`` never does."""
    allowed = urlsplit(prefix)
    same_place = (address.scheme, address.hostname, _port(address)) == (
        allowed.scheme,
        allowed.hostname,
        _port(allowed),
    )
    path = unquote(address.path)
    folder = unquote(allowed.path)
    if not same_place or ".." in path.split("/"):
        return False
    return path == folder or path.startswith(folder.rstrip("/") + "/")


def _port(address: SplitResult) -> int | None:
    return address.port or PORTS.get(address.scheme)


def _require_inside(path: Path, allowed: Sequence[str]) -> Path:
    """Resolve a file's path. Raises `UrlRefused` if a link leads out of the allowed folders."""
    resolved = path.resolve()
    folders = [Path(unquote(urlsplit(prefix).path)).resolve() for prefix in allowed if prefix.startswith("file:")]
    if not any(resolved.is_relative_to(folder) for folder in folders):
        raise UrlRefused(f"file://{path} resolves to a path outside the allowed folders")
    return resolved


def _gateway_url(address: SplitResult, gateway: str) -> str:
    """Translate an ``ipfs://`` URL into the gateway's URL."""
    content = address.netloc
    path = unquote(address.path)
    if not CONTENT_ID.fullmatch(content) or ".." in path.split("/"):
        raise UrlRefused(f"ipfs://{content}{path} is not of the form ipfs://CID/path")
    return f"{_address_of(gateway)}/ipfs/{content}{quote(path)}"


def _address_of(gateway: str) -> str:
    """Return a gateway's URL with ``localhost`` replaced by 127.0.0.1.

    Under the name ``localhost`` a gateway redirects to a subdomain per CID, which many machines cannot resolve.
    """
    return re.sub(r"(?<=://)localhost(?=[:/]|$)", "127.0.0.1", gateway.rstrip("/"))
