"""Pings on WebSockets, so that proxies keep quiet ones open, and TCP notices clients that have vanished.

A missing pong closes nothing: clients answer only while they read, and may compute for hours in between. Their
operating system still acknowledges the ping.
"""

from __future__ import annotations

import socket
import struct
import sys

import trio

from solvent.rpc.transport.connections import GuardedStream

PING_SECONDS = 20.0
"""Well under the 60 seconds after which common proxies close an idle connection."""
UNACKNOWLEDGED_SECONDS = 60.0
PING_FRAME = b"\x89\x00"
"""An empty ping (RFC 6455, section 5.5.2). ASGI has no message for it."""
TCP_INFO = struct.Struct("2xBB52xI")
"""Of Linux's ``tcp_info``: retransmissions, unanswered window probes, milliseconds since the last acknowledgement."""


async def keep_alive(stream: GuardedStream) -> None:
    """Ping until cancelled. Raises `trio.BrokenResourceError` once TCP has failed."""
    while True:
        await trio.sleep(PING_SECONDS)
        if _has_vanished(stream):
            await stream.break_off("the client does not acknowledge")
        await stream.send_all(PING_FRAME)


def _has_vanished(stream: GuardedStream) -> bool:
    """Return whether TCP has long been retransmitting in vain. Linux itself would give up after a quarter of an hour.

    ``TCP_USER_TIMEOUT`` would also close a live client whose receive buffer is full.
    """
    if sys.platform != "linux":
        return False
    try:
        info = stream.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size)
    except OSError:  # it is closed, which the ping reports
        return False
    retransmissions, probes, silent_milliseconds = TCP_INFO.unpack(info)
    is_retrying = retransmissions > 0 or probes > 1  # the answer to one probe may be on its way
    return bool(is_retrying and silent_milliseconds > 1000 * UNACKNOWLEDGED_SECONDS)
