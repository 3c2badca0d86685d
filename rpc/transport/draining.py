"""Draining of request data that an ASGI application leaves unread.

hypercorn's reader waits for space in a short queue, and would block forever behind an application that has responded
and stopped reading. Closing a connection with unread data also resets it, which can destroy the response (RFC 9112,
section 9.6). So an early response waits for the rest of its request, for a bounded time.

This module also releases a connection's buffer quota once the application is done with the data.
"""

from __future__ import annotations

import trio
from starlette.datastructures import Headers, MutableHeaders
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from solvent.rpc.transport.connections import LAST_SECONDS

STREAM = "stream"
"""Where a scope's state has the connection's `solvent.rpc.transport.connections.GuardedStream`."""
PUT_BATCH = "/blobs/put"
GET_BATCH = "/blobs/get"
READ_ON_SECONDS = 5.0
"""How long an early response waits for the rest of its request."""


def is_call(scope: Scope) -> bool:
    """Return whether it is a call of JSON-RPC by ``POST``, whose body is collected whole."""
    return bool(scope["type"] == "http" and scope["method"] == "POST" and scope["path"] == "/")


def _is_collected(scope: Scope) -> bool:
    """Return whether a request's body stays in memory until it is answered."""
    return is_call(scope) or (scope["type"] == "http" and scope["path"] in (PUT_BATCH, GET_BATCH))


def _has_body(scope: Scope) -> bool:
    headers = Headers(scope=scope)
    return "transfer-encoding" in headers or headers.get("content-length", "0") != "0"


def drained(app: ASGIApp) -> ASGIApp:
    """Wrap an application so that request data that it leaves unread is discarded."""

    async def wrapper(scope: Scope, receive: Receive, send: Send) -> None:
        gone, stream = trio.Event(), scope["state"][STREAM]
        is_whole = is_upgraded = has_received = False

        async def receive_noting() -> Message:
            """Receive a message, and settle the earlier ones, which the application has stored or answered."""
            nonlocal is_whole, has_received
            if not _is_collected(scope):
                stream.settle()
            message = await receive()
            has_received = True
            if message["type"].endswith(".disconnect"):
                gone.set()
            is_whole = message["type"] == "http.request" and not message.get("more_body", False)
            return message

        def is_arriving() -> bool:
            return scope["type"] == "http" and not is_whole and not gone.is_set() and _has_body(scope)

        async def discard_body(seconds: float) -> None:
            with trio.move_on_after(seconds):
                while is_arriving():
                    stream.settle()
                    await receive_noting()

        async def send_draining(message: Message) -> None:
            """Send a message. The end of a response, or a close, waits for the queue."""
            nonlocal is_upgraded
            is_upgraded |= message["type"] == "websocket.accept"
            if message["type"] == "http.response.start" and is_arriving():
                await discard_body(READ_ON_SECONDS)
                if not is_whole:  # hypercorn will close the connection. Without this header, a client would reuse it.
                    MutableHeaders(scope=message)["Connection"] = "close"
            is_end = message["type"].endswith("response.body") and not message.get("more_body", False)
            if is_end and is_arriving():  # the client gets time to read the response before the reset
                await send({**message, "more_body": True})
                await discard_body(LAST_SECONDS)
                message = {"type": message["type"]}
            if (not is_end or is_whole) and message["type"] != "websocket.close":
                await send(message)
                return
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_drain, receive_noting)
                await send(message)
                nursery.cancel_scope.cancel()

        try:
            if scope["type"] == "websocket":
                # Of one that sent data before it was accepted, hypercorn does not say that it has gone.
                with stream.ending():
                    await app(scope, receive_noting, send_draining)
            else:
                await app(scope, receive_noting, send_draining)
        finally:
            stream.settle()
            if is_upgraded and not gone.is_set():
                with trio.move_on_after(LAST_SECONDS, shield=True):
                    await send_draining({"type": "websocket.close", "code": 1011})
                    while not gone.is_set():
                        await receive_noting()
            elif scope["type"] == "websocket" and not has_received:
                # A refusal leaves "websocket.connect" in the queue, behind which the connection could not close.
                with trio.move_on_after(LAST_SECONDS, shield=True):
                    await receive_noting()

    return wrapper


async def _drain(receive: Receive) -> None:
    while True:
        await receive()
