"""Reading the body of a large HTTP response with little CPU time.

httpx reads 64 KiB at a time and passes each piece through its HTTP parser, and has no setting for either. Reading the
socket takes less CPU time. TLS connections are left to httpx, since a read returns one record whatever its size.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator

import httpx

_DIRECT_FROM = 32 * 1024 * 1024
"""The bytes of a body from which reading the socket directly is worth a new connection for the next request."""


def iter_body(answer: httpx.Response, read_bytes: int) -> Iterator[bytes | memoryview]:
    """Yield a streamed response's body, reading up to ``read_bytes`` at a time. The next piece may overwrite a piece.

    The response must have a body: it is not that of a HEAD request, or of status 204 or 304.

    :raises httpx.TransportError: if the connection fails, times out or ends early.
    """
    pieces = answer.iter_bytes()
    stream = answer.extensions.get("network_stream")
    if stream is None or stream.get_extra_info("ssl_object") is not None:
        yield from pieces
        return

    # This is not undone afterwards: by then another thread may have the connection.
    stream.read = lambda _, timeout=None: type(stream).read(stream, read_bytes, timeout)
    size = int(answer.headers.get("Content-Length", "0"))
    is_encoded = "Content-Encoding" in answer.headers or "Transfer-Encoding" in answer.headers
    if is_encoded or size < _DIRECT_FROM:
        yield from pieces
        return

    # The first piece empties httpx's buffer. httpx then never sees the body end, and so does not reuse the connection.
    first = next(pieces)  # `pieces` must stay referenced: closing it closes the socket
    yield first
    yield from _read_socket(stream.get_extra_info("socket"), size - len(first), read_bytes)


def _read_socket(connection: socket.socket, size: int, read_bytes: int) -> Iterator[memoryview]:
    """Yield the next ``size`` bytes of a socket, which still has the timeout of httpx's last read."""
    buffer = memoryview(bytearray(read_bytes))
    missing = size
    while missing:
        try:
            count = connection.recv_into(buffer[:missing])
        except TimeoutError as error:
            raise httpx.ReadTimeout(str(error)) from error
        except OSError as error:
            raise httpx.ReadError(str(error)) from error
        if not count:
            raise httpx.RemoteProtocolError(f"the connection closed {missing:,} bytes before the end of the response")
        missing -= count
        yield buffer[:count]
