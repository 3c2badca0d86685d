"""Free and reserved TCP ports, for addresses that must be known while no server listens on them.

Prefer to give a server port 0 and to ask it for its address, as `solvent.cli.processes.Child.wait_for_url` does.
"""

from __future__ import annotations

import atexit
import errno
import socket
import sys
from contextlib import ExitStack

_ATTEMPTS = 100
_LAST_PORT = 65535


def reserve_port(count: int = 1) -> int:
    """Reserve ``count`` consecutive ports of 127.0.0.1 until this process exits, and return the first.

    Use it for an address that is needed before its server starts, must survive a restart, or must refuse connections.
    Each port stays bound to a socket that never listens. Linux then gives it to no outgoing connection and to nobody
    who binds port 0, but a server that sets ``SO_REUSEADDR`` can listen on it. Other systems would refuse that server,
    so there the ports are released at once.

    :raises OSError: if there are no such ports.
    """
    for _ in range(_ATTEMPTS):
        with ExitStack() as sockets:
            first = _bind(sockets, 0)
            if not _bind_all(sockets, range(first + 1, first + count)):
                continue
            if sys.platform == "linux":
                atexit.register(sockets.pop_all().close)  # this reference also keeps the sockets open
            return first
    raise OSError(errno.EADDRINUSE, f"found no {count} consecutive unused ports in {_ATTEMPTS} attempts")


def is_free(port: int) -> bool:
    """Return whether a server could listen on a port of 127.0.0.1."""
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def _bind_all(sockets: ExitStack, ports: range) -> bool:
    """Bind these ports, and return whether all were available."""
    if ports.stop > _LAST_PORT + 1:
        return False
    try:
        for port in ports:
            _bind(sockets, port)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        return False
    return True


def _bind(sockets: ExitStack, port: int) -> int:
    """Bind a new socket of ``sockets``, and return its port."""
    reservation = sockets.enter_context(socket.socket())
    reservation.bind(("127.0.0.1", port))
    # Set before binding, this option would let the socket share a port that somebody else has reserved.
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return int(reservation.getsockname()[1])
