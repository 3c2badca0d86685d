"""Bulk data on real sockets: any division into packets, both ways at once, and a short send queue."""

from __future__ import annotations

import socket
import sys
from collections.abc import AsyncGenerator
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from libp2p.io.exceptions import ConnectionClosedError
from trio.testing import MockClock

from solvent.p2p.interface import Host, PeerId, RequestRefused
from solvent.p2p.wire import Wire

from .conftest import connect, get_muxer, hosts

TCP_NOTSENT_LOWAT = getattr(socket, "TCP_NOTSENT_LOWAT", 25)


class FakeSocket:
    """Returns what was sent, in pieces of random lengths, and then the end."""

    def __init__(self, seed: int) -> None:
        self.random, self.data, self.options = Random(seed), bytearray(), dict[int, int]()

    def setsockopt(self, level: int, option: int, value: int) -> None:
        self.options[option] = value

    async def send_all(self, data: bytes) -> None:
        self.data += data

    async def receive_some(self, most: int) -> bytes:
        size = self.random.choice([1, 1, 2, 3, 1448, most])
        piece, self.data = self.data[:size], self.data[size:]
        return bytes(piece)


def open_wire(stream: FakeSocket) -> Wire:
    raw: Any = SimpleNamespace(read_write_closer=SimpleNamespace(stream=SimpleNamespace(stream=stream)))
    cipher = SimpleNamespace(read_writer=raw, encrypt=lambda data: data + bytes(16), decrypt=lambda data: data[:-16])
    return Wire(SimpleNamespace(conn=cipher, _drain=lambda _: b"left"))


@pytest.mark.trio
@pytest.mark.parametrize("seed", range(8))
async def test_data_round_trips_however_the_socket_splits_it(seed: int) -> None:
    random, wire = Random(seed), open_wire(FakeSocket(seed))
    messages = [random.randbytes(random.choice([0, 1, 12, 240, 65_519, 65_520, 200_000])) for _ in range(20)]
    for message in messages:
        await wire.write(message)
    assert await wire.read(4) == b"left"
    assert [await wire.read(len(message)) for message in messages] == messages
    with pytest.raises(ConnectionClosedError):
        await wire.read(1)


@pytest.mark.trio
async def test_the_send_queue_is_long_only_while_the_link_is_fast(autojump_clock: MockClock) -> None:
    stream = FakeSocket(0)
    wire, queued = open_wire(stream), []
    for rate in (2e6, 5e7, 2e6):
        for _ in range(200):
            await wire.write(bytes(60_000))
            await trio.sleep(60_000 / rate)
        queued.append(stream.options[TCP_NOTSENT_LOWAT] / rate)
    assert all(0.005 < seconds < 0.02 for seconds in queued)


@pytest.mark.trio
async def test_nodes_connect_and_limit_the_queue_if_python_lacks_the_option(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)  # as in conda-forge's builds
    async with hosts("socket") as make:
        first = await make(1)
        await connect(first, await make(2))
        wire = get_muxer(first).wire
        assert wire._socket.getsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT) == wire.burst


def test_the_number_that_linux_gives_the_option_is_not_used_elsewhere(monkeypatch: pytest.MonkeyPatch) -> None:
    stream = FakeSocket(0)
    with monkeypatch.context() as patch:
        patch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)
        patch.setattr(sys, "platform", "freebsd14")
        open_wire(stream)
    assert not stream.options


@pytest.mark.extended
@pytest.mark.trio
async def test_two_nodes_that_fill_the_connection_both_ways_still_open_streams() -> None:
    async def send(peer: PeerId, question: bytes) -> AsyncGenerator[bytes, None]:
        for _ in range(8):
            yield bytes(2**18)

    async def fetch(asker: Host, peer: Host) -> None:
        for _ in range(3):
            async with asker.stream(peer.id, "/bulk", b"", limit=2**21, timeout=30, ahead=8) as chunks:
                assert sum([len(chunk) async for chunk in chunks]) == 2**21

    async with hosts("socket") as make:
        first, second = await make(1), await make(2)
        await connect(first, second)
        async with trio.open_nursery() as nursery:
            for asker, peer in 4 * [(first, second), (second, first)]:
                peer.serve_stream("/bulk", send)
                nursery.start_soon(fetch, asker, peer)
        with pytest.raises(RequestRefused, match="does not support"):
            await first.request(second.id, "/unknown", b"question", limit=10, timeout=30)
