"""The node's side of the operator token (`solvent.machine.operator_token`)."""

from __future__ import annotations

import logging
import secrets
import socket
from contextlib import suppress
from pathlib import Path

import trio
from starlette.datastructures import Headers

from solvent.machine.operator_token import TOKEN_BYTES, TOKEN_HEADER, name_token_socket

logger = logging.getLogger("solvent.rpc")


class OperatorToken:
    """A secret that lasts until the node stops, and that only programs on its machine can get."""

    def __init__(self) -> None:
        self._token = secrets.token_bytes(TOKEN_BYTES)

    def is_in(self, headers: Headers) -> bool:
        """Return whether a request has the token."""
        return secrets.compare_digest(headers.get(TOKEN_HEADER, "").encode(), self._token.hex().encode())

    async def serve(self, host: str, port: int, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Give out the token until cancelled. ``host`` and ``port`` are the RPC address, which this node has bound."""
        name = name_token_socket(host, port)
        with trio.socket.socket(socket.AF_UNIX) as listener:
            try:
                if name.startswith("/"):
                    Path(name).unlink(missing_ok=True)  # an earlier node's
                await listener.bind(name)
            except OSError as error:
                logger.warning("nobody can call the unsafe RPC methods: cannot listen on %r: %s", name, error)
                task_status.started()
                return
            listener.listen()
            task_status.started()
            await trio.serve_listeners(self._give, [trio.SocketListener(listener)])

    async def _give(self, stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            await stream.send_all(self._token)
