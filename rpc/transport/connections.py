"""RPC connection limits: connection counts, buffered bytes, slow readers, and error isolation.

- At most ``connections`` at once, and half of that from one remote address that is no trusted reverse proxy; more get
  HTTP status 503, unless they ask for ``/health``.
- Together they may make the node hold `RpcLimits.held_bytes`; past that, a caller with more than an equal share is cut
  off, so that short requests continue while somebody floods.
- A caller that reads slower than `SLOWEST_READER`, or stops reading for `SEND_SECONDS`, is cut off.
- Whatever goes wrong inside one connection ends that connection.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus

import trio
from cachetools import LRUCache
from starlette.responses import PlainTextResponse, Response

from solvent.rpc.transport.forwarding import is_trusted
from solvent.rpc.transport.settings import Network, RpcLimits

SEND_SECONDS = 20.0
SLOWEST_READER = 16 * 1024
"""Bytes a second."""
LAST_SECONDS = 2.0
"""How long a WebSocket may continue after the other side has ended it."""
MAX_RATES = 4096
CORKED_BYTES = 64 * 1024
MAX_REFUSING = 64
"""Refused connections that may stay open to read their answer. Each holds a file descriptor."""
REFUSAL_LOG_SECONDS = 60.0
REQUEST_SECONDS = 1.0
"""How long a refused connection may take to show what it asks for."""

Exemption = Callable[[bytes], Response | None]
"""Given the first bytes of a request, returns the response that even a full server gives, if there is one."""

logger = logging.getLogger("solvent.rpc")


async def take(lock: trio.Lock) -> None:
    """Acquire a lock, without yielding to the scheduler if it is free."""
    try:
        lock.acquire_nowait()
    except trio.WouldBlock:
        await lock.acquire()


class GuardedStream:
    """A TCP stream that breaks rather than wait for ever for its reader, or hold too much memory. Mutable.

    ``held`` counts the bytes that came and were not settled yet (`settle`), and those on their way out.
    """

    def __init__(self, stream: trio.SocketStream, gate: ConnectionLimiter) -> None:
        self._stream, self._gate = stream, gate
        self.socket = stream.socket
        self.held = self._coming = 0
        self._has_ended = False
        self._ending: set[trio.CancelScope] = set()
        self._corked: bytearray | None = None
        self._lock = trio.Lock()

    @property
    def has_spare_memory(self) -> bool:
        """Whether all connections together hold far less than they may."""
        return self._gate.held < self._gate.limits.held_bytes // 8

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send all data, as trio does. Raises `trio.BrokenResourceError` if the other side does not read."""
        if self._corked is not None:
            self._corked += data
            if len(self._corked) <= CORKED_BYTES:
                return
            data, self._corked = self._corked, bytearray()
        await self._hold(len(data))
        try:
            with trio.move_on_after(SEND_SECONDS + len(data) / SLOWEST_READER) as patience:
                await take(self._lock)
                try:
                    await self._stream.send_all(data)
                finally:
                    self._lock.release()
        finally:
            self._release(len(data))
        if patience.cancelled_caught:
            await self.break_off("the client is not reading")

    @contextmanager
    def corked(self) -> Iterator[None]:
        """Collect short messages, to send them together by `uncork`."""
        self._corked = bytearray()
        try:
            yield
        finally:
            self._corked = None

    async def uncork(self) -> None:
        """Send what was collected."""
        if self._corked:
            data, self._corked = self._corked, None
            await self.send_all(data)
            self._corked = bytearray()

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        data = await self._stream.receive_some(max_bytes)
        if not data:
            self._has_ended = True
            for scope in self._ending:
                scope.deadline = trio.current_time() + LAST_SECONDS
        self._coming += len(data)
        await self._hold(len(data))
        return data

    @contextmanager
    def ending(self) -> Iterator[None]:
        """Cancel the enclosed work `LAST_SECONDS` after the other side's last byte."""
        with trio.CancelScope() as scope:
            if self._has_ended:
                scope.deadline = trio.current_time() + LAST_SECONDS
            self._ending.add(scope)
            try:
                yield
            finally:
                self._ending.discard(scope)

    def settle(self) -> None:
        """Release the quota of the bytes received so far, which have been answered or stored."""
        self._release(self._coming)
        self._coming = 0

    async def _hold(self, count: int) -> None:
        self.held += count
        self._gate.held += count
        limits = self._gate.limits
        if self._gate.held > limits.held_bytes and self.held > limits.held_bytes // limits.connections:
            self._gate.overdrawn += 1
            await self.break_off(
                f"this connection buffers {self.held} bytes, and all connections together {self._gate.held}"
            )

    def _release(self, count: int) -> None:
        self.held -= count
        self._gate.held -= count

    async def break_off(self, reason: str) -> None:
        """Close the connection at once, and raise `trio.BrokenResourceError`."""
        await trio.aclose_forcefully(self._stream)
        raise trio.BrokenResourceError(reason)

    async def send_eof(self) -> None:
        with trio.move_on_after(1):
            await self._stream.send_eof()

    async def aclose(self) -> None:
        await self._stream.aclose()


class ConnectionLimiter:
    """Counts connections and calls. Mutable. ``advice`` ends the warning about refused connections."""

    def __init__(
        self, limits: RpcLimits, trusted_proxies: tuple[Network, ...] = (), advice: str = "see --rpc-max-connections"
    ) -> None:
        self.limits, self._trusted_proxies = limits, trusted_proxies
        self._advice = advice
        self._refusing = 0
        self._next_warning = -math.inf
        self.open: dict[GuardedStream, str] = {}
        self.refused = 0
        self.held = self.overdrawn = 0
        """Bytes that all connections make the node hold, and how many were cut off for it."""
        self.answered: dict[tuple[str, bool], int] = {}
        """(method, whether with an error) -> how often; bounded, because unknown methods count as one."""
        self.sessions = 0
        self._allowances: LRUCache[str, tuple[float, float]] = LRUCache(MAX_RATES)

    def admit(self, stream: GuardedStream) -> str:
        """Count a new connection and return "", or return why it may not stay."""
        address = address_of(stream)
        others = sum(other == address for other in self.open.values())
        is_shared = is_local(address) or is_trusted(address, self._trusted_proxies)
        from_one = self.limits.connections if is_shared else max(self.limits.connections // 2, 1)
        if len(self.open) >= self.limits.connections:
            return f"the limit of {self.limits.connections} connections is reached"
        if others >= from_one:
            return f"the limit of {from_one} connections from {address} is reached"
        self.open[stream] = address
        return ""

    async def refuse(self, stream: trio.SocketStream, reason: str, exemption: Exemption | None) -> None:
        """Answer one request with HTTP status 503 or by ``exemption``, and close the connection."""
        self._refusing += 1
        try:
            with trio.move_on_after(REQUEST_SECONDS + LAST_SECONDS), suppress(trio.BrokenResourceError):
                response = None
                if exemption is not None and self._refusing <= MAX_REFUSING:
                    with trio.move_on_after(REQUEST_SECONDS):
                        response = exemption(bytes(await stream.receive_some()))
                await stream.send_all(_serialize(response or self._build_refusal(reason)))
                await stream.send_eof()
                # Closing with an unread request would reset the connection, and the client could lose the answer.
                while self._refusing <= MAX_REFUSING and await stream.receive_some():
                    pass
        finally:
            self._refusing -= 1
            await trio.aclose_forcefully(stream)

    def _build_refusal(self, reason: str) -> Response:
        """Count a refusal, log it at most every `REFUSAL_LOG_SECONDS`, and return its response."""
        self.refused += 1
        if trio.current_time() >= self._next_warning:
            self._next_warning = trio.current_time() + REFUSAL_LOG_SECONDS
            logger.warning("refusing connections (%d so far): %s; %s", self.refused, reason, self._advice)
        # It is not JSON, so clients retry or fail over, as they do if a node is down.
        return PlainTextResponse(f"{reason}; try again later\n", 503, {"Retry-After": "1"})

    def may_call(self, address: str, now: float) -> bool:
        """Return whether a call's address has not used up its minute."""
        if self.limits.rate is None:
            return True
        left, since = self._allowances.get(address, (float(self.limits.rate), now))
        left = min(left + (now - since) * self.limits.rate / 60, float(self.limits.rate))
        self._allowances[address] = (max(left - 1, 0.0), now)
        return left >= 1

    def count(self, method: str, is_error: bool) -> None:
        """Note an answered call."""
        self.answered[method, is_error] = self.answered.get((method, is_error), 0) + 1


def _serialize(response: Response) -> bytes:
    """Return the HTTP/1.1 bytes of a connection's last response."""
    status = f"HTTP/1.1 {response.status_code} {HTTPStatus(response.status_code).phrase}".encode()
    headers = [name + b": " + value for name, value in response.raw_headers]
    return b"\r\n".join((status, *headers, b"connection: close", b"", response.body))


def address_of(stream: GuardedStream) -> str:
    """Return the other side's address; empty when it is gone already."""
    try:
        return str(stream.socket.getpeername()[0])
    except OSError:
        return ""


def is_local(address: str) -> bool:
    return address.startswith("127.") or address in ("::1", "", "::ffff:127.0.0.1")


async def serve_connections(
    listener: trio.SocketListener,
    gate: ConnectionLimiter,
    handle: Callable[[GuardedStream], Awaitable[None]],
    stop: Callable[[], Awaitable[None]],
    on_stop: Callable[[], Awaitable[None]],
    grace: float,
    exemption: Exemption | None = None,
) -> None:
    """Serve until ``stop`` returns; then ``on_stop``, and ``grace`` seconds later cut off the callers that are left."""

    async def contain(stream: trio.SocketStream) -> None:
        guarded = GuardedStream(stream, gate)
        if reason := gate.admit(guarded):
            try:
                await gate.refuse(stream, reason, exemption)
            except Exception as error:
                logger.info("a connection over the limit ended: %r", error)
            return
        try:
            await handle(guarded)
        except Exception as error:
            logger.info("a connection from %s ended: %r", gate.open[guarded], error)
        finally:
            del gate.open[guarded]
            gate.held -= guarded.held
            await trio.aclose_forcefully(stream)

    async with trio.open_nursery() as connections:
        async with trio.open_nursery() as accepting:

            async def accept() -> None:
                await trio.serve_listeners(contain, [listener], handler_nursery=connections)

            accepting.start_soon(accept)
            await stop()
            accepting.cancel_scope.cancel()
        await on_stop()
        connections.start_soon(_cut_off, connections.cancel_scope, gate, grace)


async def _cut_off(scope: trio.CancelScope, gate: ConnectionLimiter, grace: float) -> None:
    """Disconnect callers that block shutdown: sockets first, because a send in progress cannot be cancelled."""
    deadline = trio.current_time() + grace
    while gate.open and trio.current_time() < deadline:
        await trio.sleep(0.02)
    for stream in list(gate.open):
        stream.socket.close()
    scope.cancel()
