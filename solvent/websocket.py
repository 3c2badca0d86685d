"""JSON-RPC subscriptions, each on its own WebSocket.

::

    with client.subscribe("chain_subscribeFinalizedHeads") as heads:
        for head in heads:
            print(int(head["number"], 16))

With ``reconnect=True`` a subscription survives a restart of the node, and reports the gap in ``missed``.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from solvent.connection.transport import Transport
from solvent.errors import (
    BadAnswer,
    NodeUnreachable,
    SubscriptionEnded,
    WaitTimedOut,
    rpc_error,
)

RECONNECT_SECONDS = 0.2
FOLLOW_SECONDS = 0.5
"""How often a waiting subscription checks whether its client has moved to another node."""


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
        # Imported late: most commands never subscribe, and the verification page lacks the library.
        from solvent.connection.websocket_client import WebSocket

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
            self._require_open()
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
