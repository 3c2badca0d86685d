"""Reserved TCP ports, for addresses that must be known while no server listens on them.

Prefer to give a server port 0 and to ask it for its address, as `solvent.cli.processes.Child.wait_for_url` does.
"""

from __future__ import annotations

import atexit
import socket


def reserve_port() -> int:
    """Reserve a port of 127.0.0.1 until this process exits, and return it.

    Use it for an address that is needed before its server starts, must survive a restart, or must refuse connections.
    The port stays bound to a socket that never listens. Linux then gives it to no outgoing connection and to nobody who
    binds port 0, but a server that sets ``SO_REUSEADDR`` can listen on it. Other systems may refuse that server.
    """
    reservation = socket.socket()
    atexit.register(reservation.close)  # this reference also keeps the socket open
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    return int(reservation.getsockname()[1])
