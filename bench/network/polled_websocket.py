"""`PolledWebSocket`: a client without a thread, so that one selector can serve many, and none reads unasked."""

from __future__ import annotations

import socket

from websockets.client import ClientProtocol
from websockets.frames import Frame, Opcode
from websockets.protocol import State
from websockets.uri import parse_uri

RECEIVE_BYTES = 1 << 20


class PolledWebSocket:
    """A connection to a node at an ``http`` URL. Mutable; `close` it."""

    def __init__(self, url: str) -> None:
        address = parse_uri(url.replace("http", "ws", 1))
        self.socket = socket.create_connection((address.host, address.port), 30)
        self._protocol = ClientProtocol(address, max_size=None)
        self._protocol.send_request(self._protocol.connect())
        self._flush()
        while self._protocol.state is State.CONNECTING:
            self.read_frames()

    def send(self, text: str) -> None:
        """Send one message."""
        self._protocol.send_text(text.encode())
        self._flush()

    def read_frames(self) -> list[Frame]:
        """Read from the socket once, and return the frames that are now complete. Pings get no answer."""
        data = self.socket.recv(RECEIVE_BYTES)
        if not data:
            raise ConnectionError("the node closed the connection")
        self._protocol.receive_data(data)
        self._protocol.data_to_send()
        return [event for event in self._protocol.events_received() if isinstance(event, Frame)]

    def read_messages(self) -> list[bytes]:
        """Read from the socket once, and return the complete messages. A node sends each in one frame."""
        return [bytes(frame.data) for frame in self.read_frames() if frame.opcode is Opcode.TEXT]

    def close(self) -> None:
        """Close the socket."""
        self.socket.close()

    def _flush(self) -> None:
        self.socket.sendall(b"".join(self._protocol.data_to_send()))
