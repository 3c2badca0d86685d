"""The RPC server: JSON-RPC over ``POST`` and WebSocket, the explorer, ``/health`` and ``/blobs``.

It is a Starlette application on hypercorn's protocols.

The listening socket is bound before the server starts, so that a taken port is an error of the node's start and not a
stack trace from a background task.
"""

from __future__ import annotations

import errno
import logging
import re
import socket
from collections.abc import Awaitable, Callable

import trio
from hypercorn.app_wrappers import ASGIWrapper
from hypercorn.config import Config
from hypercorn.trio.worker_context import WorkerContext
from hypercorn.typing import ConnectionState
from starlette.applications import Starlette
from starlette.datastructures import Headers, MutableHeaders, QueryParams
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route, WebSocketRoute
from starlette.types import ASGIApp, Message, Receive, Scope, Send
from starlette.websockets import WebSocket

from solvent.rpc.methods.registry import TABLE
from solvent.rpc.node_view import NodeView
from solvent.rpc.transport.blob_batches import get_batch, put_batch
from solvent.rpc.transport.blobs import handle_blob
from solvent.rpc.transport.connections import ConnectionLimiter, Exemption, GuardedStream, serve_connections
from solvent.rpc.transport.draining import GET_BATCH, PUT_BATCH, STREAM, drained, is_call
from solvent.rpc.transport.forwarding import find_client, rate_key
from solvent.rpc.transport.health import check_health
from solvent.rpc.transport.http import Connection
from solvent.rpc.transport.metrics import build_metrics_app
from solvent.rpc.transport.operator import OperatorToken
from solvent.rpc.transport.origins import Origins, cors_headers
from solvent.rpc.transport.page import is_page_request, serve_page
from solvent.rpc.transport.protocol import Caller, answer, too_big
from solvent.rpc.transport.rate_limit import DryRunLimiter, Validations
from solvent.rpc.transport.settings import RpcLimits, RpcSettings
from solvent.rpc.transport.websocket import Session
from solvent.runtime.errors import SolventError

JSON_TYPE = "application/json"
JSON_HEADER = (b"content-type", b"application/json")
HEALTH_REQUEST = re.compile(rb"GET /health(?:\?(?P<query>\S{0,256}))? HTTP/1")
BODY_SECONDS = 60.0
"""How long the body of a call may take to arrive."""
GRACE_SECONDS = 1.0
"""How long a stopping node waits for answers under way."""


class PortUnavailable(SolventError):
    """The RPC port cannot be listened on."""


def bind_socket(host: str, port: int, option: str = "--rpc-port") -> socket.socket:
    """Bind a TCP socket; port 0 takes any free one. Raises `PortUnavailable`."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        listener.bind((host, port))
        listener.listen(256)
    except OSError as error:
        listener.close()
        if error.errno == errno.EADDRINUSE:
            reason = f"the port is already in use; choose another with {option}"
        else:
            reason = error.strerror or str(error)
        raise PortUnavailable(f"cannot listen on {host}:{port}: {reason}") from None
    listener.setblocking(False)
    return listener


class Server:
    """Answers HTTP and WebSocket requests over one node. Mutable: its gate counts."""

    def __init__(self, node: NodeView, settings: RpcSettings) -> None:
        self.node, self.settings = node, settings
        self.gate = ConnectionLimiter(settings.limits, settings.trusted_proxies)
        self._rations = DryRunLimiter(trio.current_time)
        self._validations = Validations(trio.current_time)
        self._origins = Origins(settings.origins)
        self.token = OperatorToken()

    def build_app(self) -> ASGIApp:
        """Return the ASGI application."""
        routes = [
            WebSocketRoute("/", self._websocket),
            Route("/", serve_page, methods=["GET"]),
            Route("/health", self._health, methods=["GET"]),
            Route(PUT_BATCH, self._put_batch, methods=["POST"]),
            Route(GET_BATCH, self._get_batch, methods=["POST"]),
            Route("/blobs/{root}", self._blob, methods=["GET", "HEAD", "PUT"]),
            Route("/{name:path}", serve_page, methods=["GET"]),
        ]
        app = Starlette(routes=routes)

        async def with_origin(scope: Scope, receive: Receive, send: Send) -> None:
            """Refuse disallowed origins, add CORS headers for the others, and put the real client into the scope."""
            if scope["type"] not in ("http", "websocket"):
                await app(scope, receive, send)
                return
            headers = Headers(scope=scope)
            peer, port = scope.get("client") or ("", 0)
            scope["client"] = (find_client(peer, headers, self.settings.trusted_proxies), port)
            origin = headers.get("origin")
            is_allowed = self._origins.allows(origin, headers.get("host"))
            if not is_allowed and is_page_request(scope):
                # Browsers send an origin for scripts too. The explorer must load, so that it can explain the refusal.
                await app(scope, receive, send)
                return
            if not is_allowed:
                refusal = PlainTextResponse(f"origin {origin} is not allowed on this node; see --rpc-cors\n", 403)
                if scope["type"] == "websocket":  # hypercorn serves no further request after a refused upgrade
                    refusal.headers["Connection"] = "close"
                await refusal(scope, receive, send)
                return
            if scope["type"] == "http" and scope["method"] == "OPTIONS":
                await Response(None, 204, cors_headers(origin))(scope, receive, send)
                return

            async def send_with_headers(message: Message) -> None:
                if origin is not None and message["type"] == "http.response.start":
                    MutableHeaders(scope=message).update(cors_headers(origin))
                await send(message)

            await (self._rpc if is_call(scope) else app)(scope, receive, send_with_headers)

        return with_origin

    def _caller(self, scope: Scope) -> Caller:
        is_operator = self.settings.is_everybody_operator or self.token.is_in(Headers(scope=scope))
        allows_unsafe = self.settings.allows_unsafe and is_operator
        address = rate_key(scope["client"][0])
        return Caller(
            address, self._may_call, allows_unsafe, None, self.gate.count, self._rations.spend, self._validations.spend
        )

    def _may_call(self, address: str) -> bool:
        return self.gate.may_call(address, trio.current_time())

    async def _rpc(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a JSON-RPC ``POST`` directly, without the framework's overhead."""
        body = bytearray()
        with trio.move_on_after(BODY_SECONDS) as patience:
            more = True
            while more:
                message = await receive()
                if message["type"] == "http.disconnect":
                    return
                body += message.get("body", b"")
                if len(body) > self.settings.limits.message_bytes:
                    body.clear()  # the refusal may wait for the rest
                    refusal = Response(too_big(self.settings.limits.message_bytes), 413, media_type=JSON_TYPE)
                    await refusal(scope, receive, send)
                    return
                more = message.get("more_body", False)
        if patience.cancelled_caught:
            body.clear()
            await PlainTextResponse("the request timed out\n", 408)(scope, receive, send)
            return
        pause, batch = trio.lowlevel.checkpoint, self.settings.limits.batch
        content = await answer(TABLE, self.node, bytes(body), pause, self._caller(scope), batch)
        headers = [] if content is None else [(b"content-length", str(len(content)).encode()), JSON_HEADER]
        await send({"type": "http.response.start", "status": 204 if content is None else 200, "headers": headers})
        await send({"type": "http.response.body", "body": content or b""})

    async def _websocket(self, websocket: WebSocket) -> None:
        await Session(TABLE, self.node, self.gate, websocket, self._caller(websocket.scope)).run()

    async def _health(self, request: Request) -> Response:
        return self._build_health(request.query_params)

    def answer_when_full(self, request: bytes) -> Response | None:
        """Answer a request for ``/health`` that is over the connection limit: a busy node must not look dead."""
        match = HEALTH_REQUEST.match(request)
        return None if match is None else self._build_health(QueryParams(match["query"] or b""))

    def _build_health(self, query: QueryParams) -> Response:
        health = check_health(self.node)
        is_excused = query.get("syncing") == "ok" and self.node.sync_state().is_advancing
        return JSONResponse(health, 503 if health["problems"] and not is_excused else 200)

    async def _blob(self, request: Request) -> Response:
        return await handle_blob(self.node, request)

    async def _put_batch(self, request: Request) -> Response:
        return await put_batch(self.node, request)

    async def _get_batch(self, request: Request) -> Response:
        return await get_batch(self.node, request)


async def serve_rpc(
    node: NodeView,
    listener: socket.socket,
    stop: Callable[[], Awaitable[None]],
    settings: RpcSettings | None = None,
    task_status: trio.TaskStatus[Server] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Answer requests on a bound socket until ``stop`` returns.

    hypercorn speaks HTTP and WebSocket on each connection; the connections themselves are
    `solvent.rpc.transport.connections`' business.
    """
    server = Server(node, settings or RpcSettings())
    async with trio.open_nursery() as nursery:
        if server.settings.allows_unsafe:
            await nursery.start(server.token.serve, *listener.getsockname()[:2])
        task_status.started(server)
        await _serve(server.build_app(), server.gate, listener, stop, server.answer_when_full)
        nursery.cancel_scope.cancel()


async def serve_metrics(
    node: NodeView, gate: ConnectionLimiter, listener: socket.socket, stop: Callable[[], Awaitable[None]]
) -> None:
    """Answer Prometheus on a bound socket until ``stop`` returns; ``gate`` is that of the RPC server."""
    metrics_gate = ConnectionLimiter(RpcLimits(connections=8), advice="check what connects to the metrics port")
    await _serve(build_metrics_app(node, gate), metrics_gate, listener, stop)


async def _serve(
    app: ASGIApp,
    gate: ConnectionLimiter,
    listener: socket.socket,
    stop: Callable[[], Awaitable[None]],
    exemption: Exemption | None = None,
) -> None:
    config = Config()
    config.errorlog = logging.getLogger("solvent.http")
    config.include_server_header = False
    config.keep_alive_timeout = 75.0
    config.keep_alive_max_requests = 1_000_000
    config.h11_max_incomplete_size = 64 * 1024
    config.max_app_queue_size = 1
    config.websocket_max_message_size = gate.limits.message_bytes
    wrapped, context = ASGIWrapper(drained(app)), WorkerContext(None)  # type: ignore[arg-type]

    async def handle(stream: GuardedStream) -> None:
        await Connection(wrapped, config, context, ConnectionState({STREAM: stream}), stream)  # type: ignore[arg-type]

    socket_listener = trio.SocketListener(trio.socket.from_stdlib_socket(listener))
    await serve_connections(socket_listener, gate, handle, stop, context.terminated.set, GRACE_SECONDS, exemption)
