"""WebSockets are pinged. One is closed if TCP fails, but not for a missing pong or a full receive buffer."""

from __future__ import annotations

import ctypes
import json
import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from websockets.frames import Opcode

from solvent.bench.network.polled_websocket import PolledWebSocket
from solvent.node.service import Node
from solvent.rpc.transport import keepalive
from tests.support.node import running_node
from tests.support.waiting import until

pytestmark = [pytest.mark.extended, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux's TCP_INFO")]

SO_ATTACH_FILTER = 26
DROP_EVERY_PACKET = struct.pack("HBBI", 0x06, 0, 0, 0)
"""A program for the kernel's packet filter: return 0."""
CALL = {"jsonrpc": "2.0", "id": 1, "method": "system_name"}


@pytest.fixture
def connected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[Node, PolledWebSocket]]:
    monkeypatch.setattr(keepalive, "PING_SECONDS", 0.01)
    monkeypatch.setattr(keepalive, "UNACKNOWLEDGED_SECONDS", 0.1)
    with running_node(tmp_path) as (node, client), closing(PolledWebSocket(client.url)) as websocket:
        until(lambda: node.server.gate.sessions == 1)
        yield node, websocket


def read_result(websocket: PolledWebSocket) -> object:
    while not (messages := websocket.read_messages()):
        pass
    return json.loads(messages[0])["result"]


def test_a_client_that_answers_no_ping_stays(connected: tuple[Node, PolledWebSocket]) -> None:
    _, websocket = connected
    pings = 0
    while pings < 30:
        pings += sum(frame.opcode is Opcode.PING for frame in websocket.read_frames())
    websocket.send(json.dumps(CALL))
    assert read_result(websocket) == "solvent"


def test_a_client_with_a_full_receive_buffer_stays(connected: tuple[Node, PolledWebSocket]) -> None:
    node, websocket = connected
    (stream,) = node.server.gate.open
    websocket.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2**20)
    websocket.send(json.dumps({**CALL, "id": "x" * 150_000}))

    def measure_silence() -> int:
        info = stream.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, keepalive.TCP_INFO.size)
        return keepalive.TCP_INFO.unpack(info)[-1]

    until(lambda: measure_silence() > 300)  # the node's probes of the closed window have slowed down
    websocket.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2**20)
    assert read_result(websocket) == "solvent"
    assert node.server.gate.sessions == 1


def test_a_client_that_has_vanished_frees_its_connection(connected: tuple[Node, PolledWebSocket]) -> None:
    node, websocket = connected
    program = ctypes.create_string_buffer(DROP_EVERY_PACKET)
    websocket.socket.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program)))
    until(lambda: not node.server.gate.open)
    assert node.server.gate.sessions == 0
