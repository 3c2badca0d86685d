"""A subclass of hypercorn's connection that speaks only HTTP/1, in fewer scheduler turns and packets."""

from __future__ import annotations

from math import inf
from typing import Any

import trio
from hypercorn.events import Closed, Event, RawData, Updated
from hypercorn.protocol.h11 import H11Protocol
from hypercorn.trio.tcp_server import TCPServer

from solvent.rpc.transport.connections import GuardedStream, take

INFORMATIONAL = b"HTTP/1.1 1"
HEAD = b"HTTP/1.1 "
READ_BYTES = 64 * 1024
BODY_READ_BYTES = 512 * 1024


class _Http1(H11Protocol):
    """HTTP/1 that never switches to HTTP/2. After a switch a proxy only copies bytes, so a client could write its own
    ``X-Forwarded-For``."""

    async def _check_protocol(self, event: Any) -> None:
        pass


class Connection(TCPServer):
    """hypercorn's connection, without its idle wait for a closed peer or its deadlock on a failed send.

    hypercorn waits for its idle timeout even when the peer is gone, and reports a failed send to the application inside
    the call that the application awaits. It also starts a task for each request to watch for idleness, and sends a
    response's head, body and end separately. Here one task with a deadline watches, and the head is sent with what
    follows.
    """

    _has_ended = False
    _is_busy = False
    _patience = trio.CancelScope()
    _head = b""

    async def protocol_send(self, event: Event) -> None:
        if isinstance(event, RawData):
            await self._send(event.data)
        elif isinstance(event, Updated) and not self.context.terminated.is_set():
            self._is_busy = not event.idle
            self._patience.deadline = trio.current_time() + self.config.keep_alive_timeout if event.idle else inf
        else:
            self._is_busy = False
            await super().protocol_send(event)

    async def _send(self, data: bytes) -> None:
        if data.startswith(HEAD) and not data.startswith(INFORMATIONAL) and not self._head:
            self._head = data
            return
        data, self._head = self._head + data, b""
        if not data:
            return
        try:
            await take(self.send_lock)
            try:
                with trio.CancelScope(shield=True):
                    await self.stream.send_all(data)
            finally:
                self.send_lock.release()
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            self._task_group.spawn(self._on_broken)

    async def _on_broken(self) -> None:
        await self.protocol.handle(Closed())

    async def _read_data(self) -> None:
        self.protocol.protocol.__class__ = _Http1  # hypercorn has no setting for it
        while data := await self._receive():
            await self.protocol.handle(RawData(data))
        if data is not None:
            await self.protocol.handle(RawData(b""))
        await self.protocol.handle(Closed())
        self._has_ended = True
        await self.idle_task.stop()

    async def _receive(self) -> bytes | None:
        """Return the next bytes: empty at the end of the stream, and None if it broke."""
        # Each read costs several scheduler turns, so a request's body is read in larger pieces while memory allows.
        is_large = self._is_busy and isinstance(self.stream, GuardedStream) and self.stream.has_spare_memory
        try:
            return bytes(await self.stream.receive_some(BODY_READ_BYTES if is_large else READ_BYTES))
        except (trio.ClosedResourceError, trio.BrokenResourceError):
            return None

    async def _idle_timeout(self) -> None:
        """Close what is idle for too long, or while the server stops; a request under way ends first."""
        with trio.CancelScope(deadline=trio.current_time() + self.config.keep_alive_timeout) as self._patience:
            await self.context.terminated.wait()
            if self._is_busy:
                return
        if not self._has_ended:
            with trio.CancelScope(shield=True):
                await self._initiate_server_close()
