"""`WebSocket`: the client of the ``websockets`` library, with Solvent's errors, proxies and certificate authorities."""

from __future__ import annotations

import _thread
import logging
import selectors
import socket
import ssl
import weakref
from contextlib import AbstractContextManager, suppress
from typing import Any, cast
from urllib.parse import urlsplit

from websockets.exceptions import (
    ConnectionClosed,
    InvalidHandshake,
    InvalidProxy,
    InvalidStatus,
    InvalidURI,
    ProxyError,
)
from websockets.frames import CloseCode
from websockets.sync.client import ClientConnection, connect

from solvent.connection.http_proxy import find_http_proxy
from solvent.connection.tls import build_tls_context
from solvent.errors import (
    BadAddress,
    BadAnswer,
    ClientError,
    NodeUnreachable,
    RateLimited,
    SubscriptionEnded,
    WaitTimedOut,
)

MAX_MESSAGE_BYTES = 64 * 1024 * 1024
"""Four times a node's largest response."""
MAX_UNREAD = 256
"""With more unread messages, the connection reads nothing further, not even pings, until the program catches up."""
TCP_KEEPALIVE = {"TCP_KEEPIDLE": 30, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 3}
"""The idle seconds before the first probe, the seconds between probes, and their number."""
_SCHEMES = {"http": "ws", "ws": "ws", "https": "wss", "wss": "wss"}
_BAD_DATA = (CloseCode.PROTOCOL_ERROR, CloseCode.INVALID_DATA, CloseCode.MESSAGE_TOO_BIG)

_silent_logger = logging.Logger("websockets")  # failures become exceptions, and debug records would show passwords
_silent_logger.disabled = True


class WebSocket:
    """Text messages to and from one node. A daemon thread answers pings. Mutable; `close` it, or use it as a context.

    :param url: An ``http``, ``https``, ``ws`` or ``wss`` URL.
    :param timeout: The timeout for connecting and for sending, in seconds.
    :raises BadAddress: The URL is not valid.
    :raises NodeUnreachable: No node accepts the connection. If a proxy is the cause, this is a `ProxyFailed`.
    :raises RateLimited: The server answered HTTP 429.
    """

    def __init__(self, url: str, timeout: float) -> None:
        self._url = url
        try:
            self._connection = _connect(url, timeout)
        except _HandshakeFailed as failure:
            raise _explain_handshake(url, failure.__cause__) from None
        with self._connection.protocol_mutex:
            self._connection.socket.settimeout(timeout)
        # The collector can run in any thread, under any lock, even the connection's. So another thread closes it, and
        # not one of `threading`, whose start takes locks and waits.
        self._finalizer = weakref.finalize(self, _thread.start_new_thread, self._connection.close_socket, ())
        self._finalizer.atexit = False

    def send(self, text: str) -> None:
        """Send one message."""
        try:
            self._connection.send(text)
        except ConnectionClosed as closed:
            raise _explain_end(self._url, closed) from None

    def receive(self, timeout: float | None = None) -> str:
        """Return the next message. Raises `WaitTimedOut` after ``timeout`` seconds, or `SubscriptionEnded`."""
        try:
            return self._connection.recv(timeout, decode=True)
        except TimeoutError:
            raise WaitTimedOut(f"{self._url} sent nothing for {timeout:g} seconds") from None
        except ConnectionClosed as closed:
            raise _explain_end(self._url, closed) from None

    def close(self) -> None:
        """Close the connection without waiting for the other side; a thread that waits in `receive` wakes up."""
        self._finalizer.detach()
        self._connection.close()

    def __enter__(self) -> WebSocket:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class _HandshakeFailed(Exception):
    """The server was reached, but opened no WebSocket. The library's error is the cause."""


class _SharedTlsSocket:
    """A TLS socket that reads only while it has the lock that its writers take, and waits for data without it.

    OpenSSL does not let two threads use a connection at once. It can drop what is written while it reads a ticket.
    """

    def __init__(self, link: ssl.SSLSocket, lock: AbstractContextManager[Any], closing: socket.socket) -> None:
        self._link = link
        self._lock = lock
        self._closing = closing

    def __getattr__(self, name: str) -> Any:
        return getattr(self._link, name)

    def recv(self, size: int) -> bytes:
        """Return some data, or nothing once ``closing`` is readable."""
        while True:
            with self._lock, suppress(ssl.SSLWantReadError):
                timeout = self._link.gettimeout()
                self._link.setblocking(False)
                try:
                    return self._link.recv(size)
                finally:
                    self._link.settimeout(timeout)
            with selectors.DefaultSelector() as selector:
                selector.register(self._link, selectors.EVENT_READ)
                selector.register(self._closing, selectors.EVENT_READ)
                if any(key.fileobj is self._closing for key, _ in selector.select()):
                    return b""


class _Connection(ClientConnection):
    """A connection that has TCP keepalive, follows no redirect, and ends with the first Close frame."""

    def recv_events(self) -> None:
        if isinstance(self.socket, ssl.SSLSocket):
            self.socket = cast(socket.socket, _SharedTlsSocket(self.socket, self.protocol_mutex, self.shutdown_watcher))
        super().recv_events()

    def handshake(self, *args: Any, **kwargs: Any) -> None:
        try:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in TCP_KEEPALIVE.items():
                with suppress(AttributeError, OSError):  # not every system has, or accepts, all of them
                    self.socket.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)
            super().handshake(*args, **kwargs)
        except (OSError, InvalidHandshake, ConnectionClosed) as error:
            raise _HandshakeFailed from error  # the library would follow a redirect to any host

    def send_data(self) -> None:
        super().send_data()
        if self.protocol.close_expected():  # the library would wait without a timeout for the server to disconnect
            with suppress(OSError):
                self.socket.shutdown(socket.SHUT_RDWR)


def _connect(url: str, timeout: float) -> ClientConnection:
    invalid_url = BadAddress(f"{url!r} is not a valid node URL; example: http://127.0.0.1:9944")
    address = urlsplit(url)
    if address.scheme not in _SCHEMES or not address.hostname:
        raise invalid_url
    scheme = _SCHEMES[address.scheme]
    proxy = find_http_proxy("https" if scheme == "wss" else "http", address.hostname, address.port)
    if proxy is not None and not proxy.can_tunnel:
        proxy = None
    authorities = build_tls_context() if scheme == "wss" else None
    try:
        return connect(
            address._replace(scheme=scheme, fragment="").geturl(),
            ssl=authorities,
            proxy=None if proxy is None else proxy.tunnel_url,
            compression=None,
            open_timeout=timeout,
            ping_interval=None,  # the library's pings draw from `random`, which a user's program may have seeded
            close_timeout=0,
            max_size=MAX_MESSAGE_BYTES,
            max_queue=MAX_UNREAD,
            logger=_silent_logger,
            create_connection=_Connection,
            legacy=True,  # connect now, not in a `with` statement
        )
    except InvalidURI:
        raise invalid_url from None
    except (OSError, ProxyError) as error:
        if proxy is None:
            raise NodeUnreachable(f"no node answers at {url} ({error})") from None
        raise proxy.failure(url, error) from None
    except (InvalidProxy, ValueError):  # their messages can contain the proxy's password
        if proxy is None:
            raise invalid_url from None
        raise proxy.failure(url, "its URL is not valid") from None


def _explain_handshake(url: str, error: BaseException | None) -> ClientError:
    if isinstance(error, InvalidStatus):
        status = error.response.status_code
        if status == 429:
            return RateLimited.of_http(url)
        return NodeUnreachable(f"{url} refused the WebSocket with HTTP status {status}")
    if isinstance(error, InvalidHandshake) and not isinstance(error.__cause__, EOFError):
        return NodeUnreachable(f"{url} does not speak WebSocket: {error}")  # a login page may answer in its place
    return NodeUnreachable(f"no node answers at {url} ({error})")


def _explain_end(url: str, closed: ConnectionClosed) -> ClientError:
    if closed.sent is not None and closed.sent.code in _BAD_DATA and not closed.rcvd_then_sent:
        return BadAnswer(f"{url} sent an invalid WebSocket message: {closed.sent.reason}")
    if closed.rcvd is not None:
        return SubscriptionEnded(f"{url} closed the WebSocket (code {closed.rcvd.code})")
    if isinstance(closed.__cause__, OSError):
        return NodeUnreachable(f"the connection to {url} broke ({closed.__cause__})")
    return SubscriptionEnded(f"{url} closed the connection")
