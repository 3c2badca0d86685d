"""The operator token, with which a client proves that it runs on its node's machine.

A reverse proxy or a tunnel connects from localhost, and need not add a header. So neither a request's address nor its
headers show that it is the operator's. Instead, a node draws a token at each start, and gives it to whoever connects to
a Unix socket that is named after its RPC address. No proxy of the RPC port leads there.
"""

from __future__ import annotations

import socket
import sys
from contextlib import suppress

TOKEN_HEADER = "Solvent-Operator"
UNSAFE_REFUSAL = " is unsafe "
"""What follows a method's name in its refusal. Released clients fetch the token on these words, so they must stay."""
TOKEN_BYTES = 32
ASK_SECONDS = 5.0
_ADDRESSES = {"localhost": ("127.0.0.1", "::1"), "0.0.0.0": ("127.0.0.1",)}


def name_token_socket(host: str, port: int) -> str:
    """Return the address of the Unix socket of the node that serves RPC at an IP address and port.

    Linux's abstract names belong to the network namespace, like the port, and so reach a node with a private ``/tmp``.
    """
    prefix = "\0" if sys.platform == "linux" else "/tmp/"
    return f"{prefix}solvent-rpc-{host}-{port}"


def fetch_token(host: str, port: int) -> str | None:
    """Return the token of the node at an RPC address, or None unless that node runs on this machine."""
    if sys.platform == "win32":
        return None
    for address in _ADDRESSES.get(host, (host,)):
        with suppress(OSError), socket.socket(socket.AF_UNIX) as link:
            link.settimeout(ASK_SECONDS)
            link.connect(name_token_socket(address, port))
            return link.recv(TOKEN_BYTES).hex() or None
    return None
