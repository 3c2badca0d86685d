"""Several runs of a blob in flight: the window's size, and peers that are busy, slow or false meanwhile."""

from __future__ import annotations

import math
from collections.abc import AsyncGenerator
from pathlib import Path

import pytest
import trio

from solvent.chain.network.messages import BLOB_UNITS, MAX_UNIT_MESSAGE_BYTES, MAX_UNITS, BlobUnit
from solvent.node.blobs import fetch, server
from solvent.node.blobs.units import UNIT_BYTES
from solvent.node.blobs.window import LARGEST, QUEUE_SECONDS, Window
from solvent.p2p.host import SocketHost
from solvent.p2p.interface import Limits, PeerId
from solvent.runtime.commitments import tensor_root
from tests.node.blobs.sites import Liar, Site, content, reading, sites, until
from tests.node.blobs.stores import put
from tests.p2p.conftest import connect


@pytest.mark.parametrize("first", [1, LARGEST])
@pytest.mark.parametrize(("rate", "round_trip"), [(1e5, 0.1), (2e6, 0.1), (3e7, 0.2), (1e8, 0.001)])
def test_the_window_fills_a_link_and_queues_little_more(first: int, rate: float, round_trip: float) -> None:
    window = Window(first, round_trip)
    for _ in range(16):
        window.on_range(window.size, max(window.size * UNIT_BYTES / rate, round_trip))
    assert rate * round_trip <= window.size * UNIT_BYTES <= rate * (round_trip + QUEUE_SECONDS) + UNIT_BYTES


@pytest.mark.parametrize(("rate", "round_trip", "requests"), [(2e7, 0.001, 2), (1.25e7, 0.1, 4), (3e7, 0.3, 6)])
def test_a_window_takes_few_requests_and_the_link_stays_full_when_one_ends(
    rate: float, round_trip: float, requests: int
) -> None:
    window = Window(LARGEST, round_trip)
    window.on_range(1000, 1000 * UNIT_BYTES / rate)
    length = window.next_range(0)
    assert math.ceil(window.size / length) == requests
    assert (window.size - length) * UNIT_BYTES >= rate * round_trip


def test_a_range_is_never_longer_than_a_request_may_be() -> None:
    assert Window(LARGEST, 0.0).next_range(0) == MAX_UNITS


def test_the_largest_window_fits_into_what_a_connection_may_hold_unread() -> None:
    assert Limits().buffered_bytes > LARGEST * MAX_UNIT_MESSAGE_BYTES


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.trio
async def test_a_peer_that_never_proves_the_size_holds_one_window_of_memory_and_only_until_it_is_dropped(
    tmp_path: Path,
) -> None:
    async with sites("socket", tmp_path) as start:
        asker, bad, honest = await start(1), await start(2), await start(3)
        data = content(LARGEST + 20)
        Liar(bad.host, data, lambda index, unit: None if index == LARGEST + 19 else unit)
        await connect(asker.host, bad.host)
        assert isinstance(asker.host, SocketHost)
        assert asker.host._engine is not None
        (connection,) = asker.host._engine.host.get_network().get_connections()
        buffers = connection.muxed_conn.stream_buffers  # type: ignore[attr-defined]
        async with reading(asker, tensor_root(data)) as got:
            await until(lambda: sum(map(len, buffers.values())) > LARGEST * UNIT_BYTES * 3 // 4)
            assert asker.store.used() == 0
            assert sum(map(len, buffers.values())) <= LARGEST * MAX_UNIT_MESSAGE_BYTES
            put(honest.store, data)
            await connect(asker.host, honest.host)
        assert got == [data]
        await until(lambda: sum(map(len, buffers.values())) == 0)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["false"])
@pytest.mark.trio
@pytest.mark.parametrize("fault", ["false", "silent"])
async def test_a_fault_in_the_first_window_is_made_up_for_by_another_peer(
    fault: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fetch, "PATIENCE_SECONDS", 0.05)
    monkeypatch.setattr(fetch, "UNIT_SECONDS", 1000.0)
    async with sites("socket", tmp_path) as start:
        asker, bad, honest = await start(1), await start(2), await start(3)
        data = content(40)
        spoilt = BlobUnit((), b"!") if fault == "false" else None
        liar = Liar(bad.host, data, lambda index, unit: spoilt if index == 20 else unit)
        await connect(asker.host, bad.host)
        async with reading(asker, tensor_root(data)) as got:
            await until(
                lambda: (20 in liar.asked and asker.store.used() > 0 and fault == "silent") or is_blamed(asker, bad)
            )
            put(honest.store, data)
            await connect(asker.host, honest.host)
        assert got == [data]
        assert is_blamed(asker, bad) == (fault == "false")


def is_blamed(asker: Site, peer: Site) -> bool:
    return asker.host.score(peer.host.id) < 0


@pytest.mark.extended
@pytest.mark.trio
async def test_a_busy_peer_still_serves_one_run_at_a_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "STREAMS", 0)
    async with sites("socket", tmp_path) as start:
        asker, busy = await start(1), await start(2)
        await connect(asker.host, busy.host)
        assert await asker.get(put(busy.store, content(40))) == content(40)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.trio
async def test_many_fetches_from_one_peer_share_its_streams_and_none_is_refused(tmp_path: Path) -> None:
    async with sites("socket", tmp_path) as start:
        asker, holder = await start(1), await start(2)
        await connect(asker.host, holder.host)
        roots, blobs, most = [put(holder.store, content(18, salt)) for salt in range(8)], holder.exchange._server, 0

        async def count(peer: PeerId, question: bytes) -> AsyncGenerator[bytes, None]:
            nonlocal most
            most = max(most, blobs._open[peer] + 1)
            async for unit in blobs._send_units(peer, question):
                yield unit

        holder.host.serve_stream(f"/{BLOB_UNITS}", count)
        async with trio.open_nursery() as nursery:
            for root in roots:
                nursery.start_soon(asker.get, root)
        assert 1 < most <= server.STREAMS_PER_PEER
