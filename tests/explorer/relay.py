"""A TCP relay between the browser and a node, which can delay the node's answers or lose the connection."""

from __future__ import annotations

import select
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress


class Relay(socketserver.ThreadingTCPServer):
    """Passes answers on while ``flowing`` is set, and closes every connection that has bytes while ``is_cut()``."""

    daemon_threads = True

    def __init__(self, node_port: int) -> None:
        super().__init__(("127.0.0.1", 0), Connection)
        self.node_port = node_port
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.flowing = threading.Event()
        self.flowing.set()
        self.is_cut: Callable[[], bool] = lambda: False


class Connection(socketserver.BaseRequestHandler):
    server: Relay

    def handle(self) -> None:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.server.node_port)) as node:
            while True:
                for source in select.select([self.request, node], [], [])[0]:
                    data = source.recv(65536)
                    if not data or self.server.is_cut():
                        return
                    if source is node:
                        self.server.flowing.wait()
                    (self.request if source is node else node).sendall(data)


@contextmanager
def relaying(node_port: int) -> Iterator[Relay]:
    with Relay(node_port) as relay:
        threading.Thread(target=relay.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield relay
        finally:
            relay.flowing.set()
            relay.shutdown()
