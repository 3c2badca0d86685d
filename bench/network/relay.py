"""A distant link on loopback: a TCP relay that delays what passes through it, and may limit its rate."""

from __future__ import annotations

import math
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from queue import Queue
from threading import Thread

PIECE_BYTES = 128 * 1024
BUFFER_BYTES = 64 * 1024
"""Linux doubles it. It is the link's own queue; any more waits at the sender, as before a real slow link."""
PIECES = 512


@dataclass
class Link:
    """A round trip in seconds, and a rate in bytes per second for each connection and direction. Mutable."""

    round_trip: float = 0.0
    rate: float = math.inf


@contextmanager
def relaying(port: int, link: Link) -> Iterator[int]:
    """Yield a port of loopback that leads to ``port`` over the link."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
        _start(_accept, listener, port, link)
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RDWR)  # ends `accept`


def _start(function: Callable[..., None], *arguments: object) -> Thread:
    thread = Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def _accept(listener: socket.socket, port: int, link: Link) -> None:
    with suppress(OSError):
        while True:
            _start(_connect, listener.accept()[0], port, link)


def _connect(near: socket.socket, port: int, link: Link) -> None:
    with near, socket.socket() as far, suppress(OSError):
        far.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
        far.connect(("127.0.0.1", port))
        back = _start(_carry, far, near, link)
        _carry(near, far, link)
        back.join()


def _carry(source: socket.socket, target: socket.socket, link: Link) -> None:
    """Read at the link's rate, and queue each piece for the time of its arrival."""
    under_way: Queue[tuple[float, bytes]] = Queue(PIECES)
    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    delivery, free_at = _start(_deliver, under_way, target), 0.0
    with suppress(OSError):
        while piece := source.recv(int(min(PIECE_BYTES, link.rate / 50))):
            free_at = max(free_at, time.monotonic() - 0.01) + len(piece) / link.rate
            _sleep_until(free_at)
            under_way.put((time.monotonic() + link.round_trip / 2, piece))
    under_way.put((0.0, b""))
    delivery.join()


def _deliver(under_way: Queue[tuple[float, bytes]], target: socket.socket) -> None:
    for due, piece in iter(under_way.get, (0.0, b"")):
        _sleep_until(due)
        with suppress(OSError):
            target.sendall(piece)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def _sleep_until(moment: float) -> None:
    if (seconds := moment - time.monotonic()) > 0:
        time.sleep(seconds)
