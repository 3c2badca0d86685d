"""JSON-RPC subscriptions, each on its own WebSocket.

::

    with client.subscribe("chain_subscribeFinalizedHeads") as heads:
        for head in heads:
            print(int(head["number"], 16))

With ``reconnect=True`` a subscription survives a restart of the node, and reports the gap in ``missed``.
"""

from __future__ import annotations

import json
import socket
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, CloseConnection, Event, Message, Ping, RejectConnection, Request
from wsproto.utilities import RemoteProtocolError

from solvent.connection.http_proxy import find_http_proxy
from solvent.connection.tls import build_tls_context
from solvent.connection.transport import Transport
from solvent.errors import (
    BadAddress,
    BadAnswer,
    NodeUnreachable,
    RateLimited,
    SubscriptionEnded,
    WaitTimedOut,
    rpc_error,
)

RECEIVE_BYTES = 64 * 1024
RECONNECT_SECONDS = 0.2
FOLLOW_SECONDS = 0.5
"""How often a waiting subscription checks whether its client has moved to another node."""
SILENCE = {"TCP_KEEPIDLE": 30, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 3}
"""TCP keepalive: the idle seconds before the first probe, the seconds between probes, and their number."""


class WebSocket:
    """Text messages to and from one node. Mutable; `close` it, or use it as a context."""

    def __init__(self, url: str, timeout: float) -> None:
        """Connect to the node at an ``http`` or ``https`` (or ``ws``, ``wss``) address.

        Raises `BadAddress` or `NodeUnreachable`.
        """
        address = urlsplit(url)
        secure = address.scheme in ("https", "wss")
        if address.scheme not in ("http", "https", "ws", "wss") or not address.hostname:
            raise BadAddress(f"{url!r} is not a valid node URL; example: http://127.0.0.1:9944")
        self._url, self._timeout, self._text = url, timeout, ""
        self._messages: deque[str] = deque()
        port = address.port or (443 if secure else 80)
        proxy = find_http_proxy("https" if secure else "http", address.hostname, port)
        if proxy is not None and not proxy.can_tunnel:
            proxy = None
        try:
            if proxy is None:
                self._socket = socket.create_connection((address.hostname, port), timeout)
            else:
                self._socket = proxy.open_tunnel(port, timeout)
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in SILENCE.items():
                with suppress(AttributeError, OSError):  # not every system has, or accepts, all of them
                    self._socket.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)
            if secure:
                context = build_tls_context()
                context.load_default_certs()  # subscriptions have always trusted these, whatever the variables say
                self._socket = context.wrap_socket(self._socket, server_hostname=address.hostname)
        except OSError as error:
            if proxy is not None:
                raise proxy.failure(url, error) from None
            raise NodeUnreachable(f"no node answers at {url} ({error})") from None
        self._connection = WSConnection(ConnectionType.CLIENT)
        try:
            self._write(Request(host=address.netloc, target=address.path or "/"))
            self._wait_for_acceptance()
        except BaseException:
            self._socket.close()
            raise

    def _wait_for_acceptance(self) -> None:
        while True:
            for event in self._read(self._timeout):
                if isinstance(event, AcceptConnection):
                    return
                if isinstance(event, RejectConnection) and event.status_code == 429:
                    raise RateLimited.of_http(self._url)
                if isinstance(event, RejectConnection):
                    raise NodeUnreachable(f"{self._url} refused the WebSocket with HTTP status {event.status_code}")

    def send(self, text: str) -> None:
        """Send one message."""
        self._write(Message(data=text))

    def receive(self, timeout: float | None = None) -> str:
        """Return the next message. Raises `WaitTimedOut` after ``timeout`` seconds, or `SubscriptionEnded`."""
        deadline = None if timeout is None else time.monotonic() + timeout
        while not self._messages:
            left = None if deadline is None else max(deadline - time.monotonic(), 0.001)
            for event in self._read(left):
                if isinstance(event, Message):
                    self._text += str(event.data)
                    if event.message_finished:
                        self._messages.append(self._text)
                        self._text = ""
                elif isinstance(event, Ping):
                    self._write(event.response())
                elif isinstance(event, CloseConnection):
                    raise SubscriptionEnded(f"{self._url} closed the WebSocket (code {event.code})")
        return self._messages.popleft()

    def _write(self, event: Event) -> None:
        try:
            self._socket.settimeout(self._timeout)
            self._socket.sendall(self._connection.send(event))
        except OSError as error:
            raise NodeUnreachable(f"the connection to {self._url} broke ({error})") from None

    def _read(self, timeout: float | None) -> list[Event]:
        try:
            self._socket.settimeout(timeout)
            data = self._socket.recv(RECEIVE_BYTES)
            if not data:
                raise SubscriptionEnded(f"{self._url} closed the connection")
            self._connection.receive_data(data)
            return list(self._connection.events())
        except TimeoutError:
            if timeout is None:
                raise NodeUnreachable(f"the connection to {self._url} timed out") from None
            raise WaitTimedOut(f"{self._url} sent nothing for {timeout:g} seconds") from None
        except OSError as error:
            raise NodeUnreachable(f"the connection to {self._url} broke ({error})") from None
        except RemoteProtocolError as error:
            raise BadAnswer(f"{self._url} does not speak WebSocket: {error}") from None

    def close(self) -> None:
        """Close the connection without waiting for the other side; a thread that waits in `receive` wakes up."""
        with suppress(OSError):  # it is closed or broken already
            self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()

    def __enter__(self) -> WebSocket:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


@dataclass(frozen=True, slots=True)
class Missed:
    """A gap between two notifications of a subscription.

    :ivar seconds: How long the connection was down.
    :ivar blocks: The heights that were skipped, for a subscription to blocks.
    """

    seconds: float
    blocks: range


class Subscription:
    """A stream of notifications from a node, as `Client.subscribe` returns it.

    Iterate over it, or call `next_within`. Close it, or use it as a context manager. One thread reads it; any thread
    may close it.

    :param url: The node's RPC URL.
    :param method: The subscription method.
    :param params: Its positional parameters.
    :param timeout: The timeout for connecting and subscribing, in seconds.
    :param patience: How long to try to reconnect after each lost connection, in seconds. None disables reconnecting.
    :param transport: The client's connection, whose rate limit and choice of node the subscription follows.
    :raises RpcFailed: The node rejected the subscription.
    :raises NodeUnreachable: The WebSocket could not be opened.
    """

    def __init__(
        self,
        url: str,
        method: str,
        params: Sequence[Any],
        timeout: float,
        patience: float | None = None,
        transport: Transport | None = None,
    ) -> None:
        self.missed: Missed | None = None
        """The gap before the latest notification, or None: ``seconds`` offline, and the skipped ``blocks``."""
        self._url, self._method, self._params, self._timeout = url, method, params, timeout
        self._patience, self._transport = patience, transport
        self._lost_at: float | None = None
        self._height: int | None = None
        self._is_closed = False
        self._subscribe()

    def _subscribe(self) -> None:
        if self._transport is None:
            self._open()
            return
        failover = self._transport.failover
        for spares in reversed(range(len(failover.nodes))):
            node = self._transport.pick()
            self._url = node.url
            try:
                node.paced(self._open)
                return
            except (NodeUnreachable, SubscriptionEnded, WaitTimedOut):
                failover.doubt(node)
                if not spares or self._transport.pick() is node:
                    raise

    def _receive(self, deadline: float | None) -> str:
        """Return the next message. Raises `SubscriptionEnded` once the client has moved to another node."""
        if self._transport is None or len(self._transport.failover.nodes) == 1:
            return self._socket.receive(_left(deadline))
        failover = self._transport.failover
        while failover.current.url == self._url:
            failover.watch()
            left = _left(deadline)
            if left is not None and left <= FOLLOW_SECONDS:
                return self._socket.receive(left)
            with suppress(WaitTimedOut):
                return self._socket.receive(FOLLOW_SECONDS)
        raise SubscriptionEnded(f"the client has moved from {self._url} to {failover.current.url}")

    def _open(self) -> None:
        self._socket = WebSocket(self._url, self._timeout)
        try:
            self._require_open()  # another thread may have closed the socket that this one replaces
            request = {"jsonrpc": "2.0", "id": 1, "method": self._method, "params": list(self._params)}
            self._socket.send(json.dumps(request))
            answer = _parse(self._socket.receive(self._timeout))
            if "error" in answer:
                raise rpc_error(answer["error"])
            self.identity = str(answer.get("result"))
        except BaseException:
            self._socket.close()
            raise

    def __iter__(self) -> Iterator[Any]:
        while True:
            yield self.next_within(None)

    def next_within(self, seconds: float | None) -> Any:
        """Wait for the next notification.

        :param seconds: The timeout, or None to wait indefinitely.
        :returns: The notification's decoded JSON result.
        :raises WaitTimedOut: The timeout passed. The subscription stays usable.
        :raises SubscriptionEnded: `close` was called, or the node closed a subscription that does not reconnect.
        :raises NodeUnreachable: The connection broke, and reconnecting is disabled or failed for ``patience`` seconds.
        """
        deadline = None if seconds is None else time.monotonic() + seconds
        while True:
            try:
                params = _parse(self._receive(deadline)).get("params")
            except (SubscriptionEnded, NodeUnreachable):
                self._require_open()
                if self._patience is None:
                    raise
                self._reconnect(self._patience, deadline)
                continue
            if isinstance(params, dict) and params.get("subscription") == self.identity:
                return self._note(params.get("result"))

    def _require_open(self) -> None:
        if self._is_closed:
            raise SubscriptionEnded(f"the subscription {self._method} was closed by this program") from None

    def _reconnect(self, patience: float, deadline: float | None) -> None:
        self._socket.close()
        now = time.monotonic()
        self._lost_at = self._lost_at or now
        while True:
            try:
                self._subscribe()
            except (SubscriptionEnded, NodeUnreachable) as error:
                self._require_open()
                if time.monotonic() >= now + patience:
                    raise NodeUnreachable(f"{error}; gave up reconnecting after {patience:g} seconds") from None
                if deadline is not None and time.monotonic() >= deadline:
                    raise WaitTimedOut(f"timed out while reconnecting to {self._url}") from None
                time.sleep(RECONNECT_SECONDS)
            else:
                return

    def _note(self, result: Any) -> Any:
        """Record a notification's block height, and the gap since the previous one."""
        height = _height_of(result)
        known = height if self._height is None or height is None else self._height + 1
        blocks = range(known or 0, height or 0)
        seconds = 0.0 if self._lost_at is None else time.monotonic() - self._lost_at
        self.missed = Missed(seconds, blocks) if blocks or self._lost_at is not None else None
        self._height, self._lost_at = height, None
        return result

    def close(self) -> None:
        """End the subscription and close its WebSocket."""
        self._is_closed = True
        self._socket.close()

    def __enter__(self) -> Subscription:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _left(deadline: float | None) -> float | None:
    return None if deadline is None else max(deadline - time.monotonic(), 0.001)


def _height_of(result: Any) -> int | None:
    """The height of a block that a result is about."""
    number = result.get("number") if isinstance(result, dict) else None
    return int(number, 16) if isinstance(number, str) and number.startswith("0x") else None


def _parse(text: str) -> dict[str, Any]:
    try:
        message = json.loads(text)
    except ValueError:
        message = None
    if not isinstance(message, dict):
        raise BadAnswer(f"expected JSON-RPC from the node, got {text[:80]!r}")
    return message
