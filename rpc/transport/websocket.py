"""JSON-RPC over a WebSocket: requests in order, and notifications of subscriptions in between.

Nothing is queued for a connection. The answer to a request is sent before the next one is read, so a caller that does
not read answers cannot ask for more; notifications are made from the chain's present when there is room for them
(`solvent.rpc.methods.subscriptions`). A reader that stops altogether is cut off by `solvent.rpc.transport.connections`.
"""

from __future__ import annotations

import secrets
from contextlib import suppress
from dataclasses import replace
from itertools import count
from typing import Any

import trio
from starlette.websockets import WebSocket, WebSocketDisconnect

from solvent.rpc.encoding import EncodedOnce
from solvent.rpc.errors import TOO_MANY_SUBSCRIPTIONS, RpcError
from solvent.rpc.methods.subscriptions import Subscription
from solvent.rpc.node_view import NodeView
from solvent.rpc.table import Method, MethodTable
from solvent.rpc.transport.connections import ConnectionLimiter, GuardedStream, take
from solvent.rpc.transport.draining import STREAM
from solvent.rpc.transport.keepalive import keep_alive
from solvent.rpc.transport.protocol import Caller, answer

_shared = EncodedOnce()
"""Results that many subscribers hear, such as a header."""
PAUSE_SECONDS = 0.005
"""How long a connection rests between two looks at its subscriptions."""
REST = 4
"""It rests so many times as long as its looks took, for each connection that there is: all of them together leave the
node four fifths of its time, whatever they subscribe to."""


class Session:
    """One WebSocket connection and its subscriptions. Mutable."""

    def __init__(
        self, table: MethodTable, node: NodeView, gate: ConnectionLimiter, websocket: WebSocket, caller: Caller
    ) -> None:
        self._table, self._node, self._gate, self._websocket = table, node, gate, websocket
        self._caller = replace(caller, session=self)
        self._subscriptions: dict[str, tuple[Method, Subscription[Any]]] = {}
        self._fresh: list[tuple[str, Method, Subscription[Any]]] = []
        self._stream: GuardedStream = websocket.scope["state"][STREAM]
        self._lock = trio.Lock()
        self._wake = trio.Event()

    async def run(self) -> None:
        """Serve until either side closes."""
        await self._websocket.accept()
        self._gate.sessions += 1
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._notify)
                if self._websocket.scope["http_version"] == "1.1":  # in HTTP/2, a WebSocket does not own its stream
                    nursery.start_soon(keep_alive, self._stream)
                with suppress(WebSocketDisconnect):
                    await self._read()
                nursery.cancel_scope.cancel()
        except* (trio.BrokenResourceError, trio.ClosedResourceError):
            pass  # the client has gone or was cut off while notifications were sent, which is no fault of the node
        finally:
            self._gate.sessions -= 1

    async def _read(self) -> None:
        while True:
            message = await self._websocket.receive()
            if message["type"] == "websocket.disconnect":
                return
            text = message.get("text")
            body = text.encode() if text is not None else message.get("bytes") or b""
            pause, batch = trio.lowlevel.checkpoint, self._gate.limits.batch
            response = await answer(self._table, self._node, body, pause, self._caller, batch)
            if response is not None:
                await self._send(response)
            self._start_fresh()

    async def _send(self, data: bytes) -> None:
        await take(self._lock)
        try:
            await self._websocket.send_text(data.decode())
        finally:
            self._lock.release()

    # --- subscriptions

    def subscribe(self, method: Method, subscription: Subscription[Any]) -> str:
        """Add a subscription, which notifies only after the response with its id. Raises `RpcError` if too many."""
        if len(self._subscriptions) + len(self._fresh) >= self._gate.limits.subscriptions:
            reason = f"at most {self._gate.limits.subscriptions} subscriptions are allowed on one connection"
            raise RpcError(TOO_MANY_SUBSCRIPTIONS, f"Too many subscriptions: {reason}")
        identity = secrets.token_urlsafe(12)
        self._fresh.append((identity, method, subscription))
        return identity

    def unsubscribe(self, method: Method, identity: str) -> bool:
        """End a subscription of the kind that ``method`` ends, and return whether it existed."""
        for name, (begun, _) in self._subscriptions.items():
            if name == identity and begun.unsubscribe == method.name:
                del self._subscriptions[name]
                return True
        return False

    def _start_fresh(self) -> None:
        if self._fresh:
            for identity, method, subscription in self._fresh:
                self._subscriptions[identity] = (method, subscription)
            self._fresh.clear()
            self._wake.set()

    async def _notify(self) -> None:
        """Ask every subscription for news whenever the chain changed, and send all of them together."""
        self._node.bell.listeners.add(self._ring)
        try:
            while True:
                self._wake = trio.Event()
                spent = 0.0
                with self._stream.corked():
                    for identity, (method, subscription) in list(self._subscriptions.items()):
                        spent += await self._poll(identity, method, subscription)
                        await trio.lowlevel.checkpoint()
                    await self._stream.uncork()
                await trio.sleep(PAUSE_SECONDS + REST * self._gate.sessions * spent)
                await self._wake.wait()
        finally:
            self._node.bell.listeners.discard(self._ring)

    def _ring(self) -> None:
        self._wake.set()

    async def _poll(self, identity: str, method: Method, subscription: Subscription[Any]) -> float:
        """Send a subscription's pending notifications, and return the seconds that polling took."""
        spent = 0.0
        for turn in count():
            if identity not in self._subscriptions:
                break
            if turn > 1:
                await trio.lowlevel.checkpoint()
            began = trio.current_time()
            results = subscription.poll(self._node)
            spent += trio.current_time() - began
            for result in results:
                await self._send(_notification(method.notification, identity, result))
            if subscription.is_over:
                self._subscriptions.pop(identity, None)
            if not results:
                break
        return spent


def _notification(method: str, identity: str, result: Any) -> bytes:
    head = f'{{"jsonrpc":"2.0","method":"{method}","params":{{"subscription":"{identity}","result":'
    return head.encode() + _shared.encode(result) + b"}}"
