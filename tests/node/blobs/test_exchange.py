"""Blobs between nodes: fetched by root, from liars and leavers too, resumed, bounded, and readable meanwhile."""

from __future__ import annotations

import contextlib
import errno
import tracemalloc
from collections.abc import AsyncGenerator
from contextlib import aclosing
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from solvent.chain.network.messages import (
    BLOB_SIZE,
    BLOB_UNITS,
    BlobSizeRequest,
    BlobUnit,
    BlobUnitsRequest,
    decode_message,
    encode_message,
)
from solvent.node.blobs.errors import BlobBusy, BlobDiskFull, BlobMissing, BlobQuotaExceeded, BlobUnavailable
from solvent.node.blobs.exchange import MAX_FETCHES
from solvent.node.blobs.fetch import HEDGE_SECONDS
from solvent.node.blobs.server import BURST_BYTES, BYTES_PER_SECOND, STREAMS_PER_PEER, BandwidthLimits
from solvent.node.blobs.units import UNIT_BYTES
from solvent.node.blobs.window import LARGEST, Window
from solvent.p2p.host import SocketHost
from solvent.p2p.interface import PeerId, RequestRefused
from solvent.runtime.commitments import tensor_root
from tests.node.blobs.sites import MIB, Liar, Site, content, reading, sites, until
from tests.node.blobs.stores import put
from tests.p2p.conftest import connect

BOTH = pytest.mark.parametrize("kind", ["socket", "memory"])
IDLE_SECONDS = 10.0
"""Longer than a likely pause of the process. Tests reach it by jumps of a clock that otherwise runs in real time."""


@pytest.fixture
def in_order(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fetch one run at a time, so that a test knows which units came before a fault. See test_window.py for several."""
    monkeypatch.setattr("solvent.node.blobs.fetch.STREAMS_PER_PEER", 1)
    monkeypatch.setattr("solvent.node.blobs.fetch.Window", lambda _, seconds: Window(1, seconds))


async def until_stored(site: Site, root: bytes) -> None:
    """Reading ends before storing does: the bytes are put on the disk in a thread."""
    while site.store.size(root) is None:
        await trio.sleep(0.01)


@BOTH
@pytest.mark.trio
@pytest.mark.parametrize("size", [0, 1, 5000, 3 * UNIT_BYTES, 20 * UNIT_BYTES + 5])
async def test_a_blob_of_one_node_is_read_at_another_and_then_held_there(kind: str, size: int, tmp_path: Path) -> None:
    async with sites(kind, tmp_path) as start:
        holder, asker = await start(1), await start(2)
        await connect(asker.host, holder.host)
        data = content(21)[:size] if size else b""
        root = put(holder.store, data)
        assert await asker.get(root) == data
        await until_stored(asker, root)
        assert asker.store.is_cached(root)
        assert b"".join(asker.store.read(root, 0, size)) == data
        assert asker.store.unit_roots(root) == holder.store.unit_roots(root)
        assert asker.host.score(holder.host.id) >= 0


@pytest.mark.extended(except_cases=["memory"])
@BOTH
@pytest.mark.trio
@pytest.mark.usefixtures("in_order")
async def test_a_range_in_the_middle_comes_first(kind: str, tmp_path: Path) -> None:
    async with sites(kind, tmp_path) as start:
        holder, asker = await start(1), await start(2)
        await connect(asker.host, holder.host)
        data = content(40)
        liar = Liar(holder.host, data, lambda index, unit: unit)
        span = (30 * UNIT_BYTES - 10, 31 * UNIT_BYTES + 10)
        assert await asker.get(tensor_root(data), *span) == data[span[0] : span[1]]
        await until_stored(asker, tensor_root(data))
        assert liar.asked[0] == 39  # proves the size
        assert liar.asked.index(30) < liar.asked.index(2)
        assert sorted(liar.asked) == list(range(40))


@BOTH
@pytest.mark.trio
async def test_a_blob_that_no_peer_holds_is_missing_and_peers_are_not_asked_at_once_again(
    kind: str, tmp_path: Path
) -> None:
    async with sites(kind, tmp_path) as start:
        peer, asker = await start(1), await start(2)
        asked = 0

        async def refuse(who: PeerId, question: bytes) -> bytes:
            nonlocal asked
            asked += 1
            raise RequestRefused("not here")

        peer.host.serve(f"/{BLOB_SIZE}", refuse)
        await connect(asker.host, peer.host)
        for _ in range(3):
            with pytest.raises(BlobMissing, match=bytes(32).hex()):
                await asker.get(bytes(32))
        assert asked == 1


@BOTH
@pytest.mark.trio
async def test_a_node_tracks_requests_for_missing_blobs_until_they_arrive(kind: str, tmp_path: Path) -> None:
    async with sites(kind, tmp_path) as start:
        peer, asker = await start(1), await start(2)
        await connect(asker.host, peer.host)
        data = content(2)
        root = tensor_root(data)
        with pytest.raises(BlobMissing):
            await asker.get(root)
        for site in (peer, asker):
            assert site.store.wanted.among([bytes(32), root]) == [root]
        put(peer.store, data)
        assert peer.store.wanted.among([root]) == []


@pytest.mark.trio
async def test_a_blob_that_no_peer_holds_is_looked_for_beyond_them(tmp_path: Path) -> None:
    async with sites("socket", tmp_path) as start:
        holder, peer, asker = await start(1), await start(2), await start(3)
        await connect(asker.host, peer.host)
        data = content(2)
        root = put(holder.store, data)
        assert isinstance(asker.host, SocketHost)
        asker.host.book.learn(holder.host.addresses()[0])
        assert await asker.get(root) == data
        assert {known.id for known in asker.host.peers()} == {peer.host.id, holder.host.id}
        with pytest.raises(BlobMissing):
            await asker.get(bytes(32))


@pytest.mark.extended(except_cases=["memory"])
@BOTH
@pytest.mark.trio
@pytest.mark.usefixtures("in_order")
async def test_a_corrupt_unit_penalizes_its_sender_and_valid_ones_are_kept(kind: str, tmp_path: Path) -> None:
    async with sites(kind, tmp_path) as start:
        honest, bad, asker = await start(1), await start(2), await start(3)
        data = content(30)
        root, last = tensor_root(data), 29

        def spoil(index: int, unit: BlobUnit) -> BlobUnit:
            return BlobUnit(unit.path, unit.data[:-1] + b"!") if 2 < index < last else unit

        liar = Liar(bad.host, data, spoil)
        second = Liar(honest.host, data, lambda index, unit: unit)
        await connect(asker.host, bad.host)
        async with reading(asker, root) as got:
            await until(lambda: asker.host.score(bad.host.id) == -50)
            await connect(asker.host, honest.host)
        assert got == [data]
        assert set(liar.asked) >= {0, 1, 2, 3, last}
        assert set(second.asked) == set(range(3, last))
        assert asker.host.score(honest.host.id) >= 0


@pytest.mark.extended(except_cases=["0-memory", "786432-socket", "2621440-socket"])
@pytest.mark.thorough(except_cases=["0-memory", "786432-socket", "2621440-socket"])
@BOTH
@pytest.mark.trio
@pytest.mark.parametrize("claim", [0, UNIT_BYTES, 3 * UNIT_BYTES, 10 * UNIT_BYTES, 2**62])
async def test_a_peer_that_lies_about_the_size_fills_no_disk(kind: str, claim: int, tmp_path: Path) -> None:
    async with sites(kind, tmp_path) as start:
        honest, bad, asker = await start(1), await start(2), await start(3)
        data = content(5)
        root = tensor_root(data)

        def invent(index: int, unit: BlobUnit) -> BlobUnit:
            return unit

        liar = Liar(bad.host, data, invent, claim)
        liar.tree.path = lambda index: liar.tree.__class__.path(liar.tree, min(index, 4))  # type: ignore[method-assign]
        await connect(asker.host, bad.host)
        with pytest.raises(BlobUnavailable):
            await asker.get(root)
        assert asker.host.score(bad.host.id) == -50
        assert asker.store.used() == 0
        put(honest.store, data)
        await connect(asker.host, honest.host)
        assert await asker.get(root) == data


@pytest.mark.extended(except_cases=["memory"])
@BOTH
@pytest.mark.trio
@pytest.mark.usefixtures("in_order")
async def test_several_peers_send_at_once_and_one_that_stalls_does_not_stop_the_others(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("solvent.node.blobs.fetch.PATIENCE_SECONDS", 0.5)
    async with sites(kind, tmp_path) as start:
        asker = await start(9)
        data = content(40)
        peers = [await start(number) for number in (1, 2, 3)]
        silent = Liar(peers[0].host, data, lambda index, unit: None)
        others = [Liar(peer.host, data, lambda index, unit: unit) for peer in peers[1:]]
        for peer in peers:
            await connect(asker.host, peer.host)
        assert await asker.get(tensor_root(data)) == data
        assert all(other.asked for other in others)
        assert silent.asked


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["memory"])
@BOTH
@pytest.mark.trio
@pytest.mark.usefixtures("in_order")
async def test_a_fetch_survives_the_loss_of_its_only_peer_when_another_comes(kind: str, tmp_path: Path) -> None:
    async with sites(kind, tmp_path) as start:
        first, second, asker = await start(1), await start(2), await start(3)
        data = content(30)

        def leave(index: int, unit: BlobUnit) -> BlobUnit:
            if index == 10:
                first.host.disconnect(asker.host.id)
            return unit

        Liar(first.host, data, leave)
        rest = Liar(second.host, data, lambda index, unit: unit)
        await connect(asker.host, first.host)
        async with reading(asker, tensor_root(data)) as got:
            await until(lambda: not asker.host.peers())
            await connect(asker.host, second.host)
        assert got == [data]
        assert not set(rest.asked) & set(range(5))


@pytest.mark.extended
@BOTH
@pytest.mark.trio
@pytest.mark.usefixtures("in_order")
async def test_a_node_that_was_killed_half_way_resumes_its_fetch_but_trusts_no_damaged_unit(
    kind: str, tmp_path: Path, mock_clock: MockClock
) -> None:
    mock_clock.rate = 1
    async with sites(kind, tmp_path) as start:
        holder = await start(1)
        data = content(30)
        root = tensor_root(data)
        half = Liar(holder.host, data, lambda index, unit: None if 12 <= index < 29 else unit)
        killed = await start(2, idle_seconds=IDLE_SECONDS)
        await connect(killed.host, holder.host)
        blob = await killed.exchange.find(root)
        async with aclosing(blob.read(0, blob.size)) as pieces:
            for _ in range(12):
                await anext(pieces)
            mock_clock.jump(IDLE_SECONDS)
            with pytest.raises(BlobUnavailable, match="try again"):
                await anext(pieces)
        kept = set(half.asked) - set(range(12, 29))
        part = killed.store.fetching_path(root)
        with part.open("r+b") as file:  # a write that the crash tore
            file.seek(4 * UNIT_BYTES + 7)
            file.write(b"torn")

        again = await start(12)
        assert again.store.used() == len(data)
        half.asked.clear()
        half.spoil = lambda index, unit: unit
        await connect(again.host, holder.host)
        assert await again.get(root) == data
        assert set(half.asked) == set(range(30)) - kept | {4, 29}
        await until(lambda: again.store.size(root) == len(data))
        assert not part.exists()


@BOTH
@pytest.mark.trio
async def test_a_fetch_evicts_fetched_blobs_and_never_uploaded_ones(kind: str, tmp_path: Path) -> None:
    async with sites(kind, tmp_path) as start:
        holder, asker = await start(1), await start(2, capacity=5 * MIB)
        await connect(asker.host, holder.host)
        roots = [put(holder.store, content(8, salt)) for salt in range(3)]
        mine = put(asker.store, b"mine" * 100_000)
        for root in roots:
            await asker.get(root)
            await until(lambda root=root: asker.store.size(root) is not None)  # type: ignore[misc]
        assert [asker.store.size(root) is None for root in roots] == [True, False, False]
        assert asker.store.size(mine) == 400_000
        with pytest.raises(BlobQuotaExceeded):
            await asker.get(put(holder.store, content(19)))
        assert asker.store.size(mine) == 400_000
        assert asker.store.used() <= 5 * MIB


@BOTH
@pytest.mark.trio
async def test_concurrent_requests_for_one_blob_share_one_fetch_and_too_many_blobs_are_refused(
    kind: str, tmp_path: Path
) -> None:
    async with sites(kind, tmp_path) as start:
        holder, asker = await start(1), await start(2)
        data = content(6)
        gate = trio.Event()
        liar = Liar(holder.host, data, lambda index, unit: unit)
        tell_size = liar._tell_size

        async def wait(peer: PeerId, question: bytes) -> bytes:
            await gate.wait()
            if decode_message(BlobSizeRequest, question).root != tensor_root(data):
                raise RequestRefused("not here")
            return await tell_size(peer, question)

        holder.host.serve(f"/{BLOB_SIZE}", wait)
        await connect(asker.host, holder.host)

        async def fail(root: bytes) -> None:
            with pytest.raises(BlobMissing):
                await asker.get(root)

        async with trio.open_nursery() as nursery:
            for number in range(1, MAX_FETCHES):
                nursery.start_soon(fail, bytes([number]) * 32)
            async with reading(asker, tensor_root(data)) as first, reading(asker, tensor_root(data)) as second:
                await until(lambda: len(asker.exchange._fetches) == MAX_FETCHES)
                with pytest.raises(BlobBusy):
                    await asker.get(bytes([99]) * 32)
                gate.set()
        assert first == second == [data]
        assert sorted(liar.asked[-6:]) == list(range(6))


@pytest.mark.extended
@pytest.mark.thorough
@BOTH
@pytest.mark.trio
@pytest.mark.usefixtures("in_order")
async def test_a_fetch_that_nobody_reads_stops_and_keeps_what_arrived(
    kind: str, tmp_path: Path, mock_clock: MockClock
) -> None:
    mock_clock.rate = 1
    async with sites(kind, tmp_path) as start:
        holder, asker = await start(1), await start(2, idle_seconds=IDLE_SECONDS)
        data = content(200)
        liar = Liar(holder.host, data, lambda index, unit: unit)
        answer = liar._send

        async def slowly(peer: PeerId, question: bytes) -> AsyncGenerator[bytes, None]:
            async with aclosing(answer(peer, question)) as units:
                async for unit in units:
                    mock_clock.jump(IDLE_SECONDS / 15)
                    await trio.sleep(0.02)
                    yield unit

        holder.host.serve_stream(f"/{BLOB_UNITS}", slowly)
        await connect(asker.host, holder.host)
        await asker.exchange.find(tensor_root(data))
        await until(lambda: not asker.exchange._fetches)
        assert 1 < len(liar.asked) < 100
        assert asker.store.size(tensor_root(data)) is None
        assert asker.store.fetching_path(tensor_root(data)).exists()


@BOTH
@pytest.mark.trio
async def test_a_damaged_blob_is_dropped_and_not_sent(kind: str, tmp_path: Path) -> None:
    async with sites(kind, tmp_path) as start:
        holder, asker = await start(1), await start(2)
        await connect(asker.host, holder.host)
        data = content(3)
        root = put(holder.store, data)
        holder.store.path(root).write_bytes(data[:-1] + b"!")
        with pytest.raises(BlobUnavailable):
            await asker.get(root)
        assert holder.store.size(root) is None
        assert asker.host.score(holder.host.id) >= 0


@BOTH
@pytest.mark.trio
async def test_lost_unit_roots_are_computed_again(kind: str, tmp_path: Path) -> None:
    async with sites(kind, tmp_path) as start:
        holder, asker = await start(1), await start(2)
        await connect(asker.host, holder.host)
        data = content(3)
        root = put(holder.store, data)
        holder.store.path(root).with_suffix(".units").unlink()
        assert await asker.get(root) == data


@BOTH
@pytest.mark.trio
async def test_malformed_requests_lower_the_peer_score_and_streams_per_peer_are_limited(
    kind: str, tmp_path: Path
) -> None:
    async with sites(kind, tmp_path) as start:
        holder, asker = await start(1), await start(2)
        await connect(asker.host, holder.host)
        root = put(holder.store, content(20))
        question = encode_message(BlobUnitsRequest(root, 0, 16))
        async with contextlib.AsyncExitStack() as stack:
            for _ in range(STREAMS_PER_PEER):
                chunks = await stack.enter_async_context(
                    asker.host.stream(holder.host.id, f"/{BLOB_UNITS}", question, limit=2**24, timeout=30)
                )
                await anext(aiter(chunks))
            with pytest.raises(RequestRefused, match="busy"):
                await asker.host.request(holder.host.id, f"/{BLOB_UNITS}", question, limit=2**24, timeout=30)
        await until(lambda: not holder.exchange._server._open)
        with pytest.raises(RequestRefused, match="malformed"):
            await asker.host.request(holder.host.id, f"/{BLOB_UNITS}", b"junk", limit=100, timeout=30)
        assert holder.host.score(asker.host.id) == -50


def test_a_peer_gets_a_burst_and_then_is_rate_limited() -> None:
    allowances = BandwidthLimits()
    assert allowances.wait_for("a", BURST_BYTES, 0.0) == 0.0
    assert allowances.wait_for("a", BYTES_PER_SECOND, 0.0) == 1.0
    assert allowances.wait_for("b", 1, 0.0) == 0.0
    assert allowances.wait_for("a", 0, 1.0 + BURST_BYTES / BYTES_PER_SECOND) == 0.0


@pytest.mark.slow
@pytest.mark.trio
async def test_the_memory_that_a_fetch_takes_does_not_grow_with_the_blob(tmp_path: Path) -> None:
    async with sites("socket", tmp_path) as start:
        holder, asker = await start(1), await start(2)
        await connect(asker.host, holder.host)
        data = content(256)
        root = put(holder.store, data)
        assert len(data) > 60 * MIB
        tracemalloc.start()
        try:
            blob = await asker.exchange.find(root)
            at = 0
            async with aclosing(blob.read(0, blob.size)) as pieces:
                async for piece in pieces:
                    assert piece == data[at : at + len(piece)]
                    at += len(piece)
            peak = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
        assert at == len(data)
        assert peak < LARGEST * UNIT_BYTES  # of both nodes


def test_peers_that_stall_do_not_hold_up_a_blob_that_this_node_owes(tmp_path: Path) -> None:
    async def fetch() -> float:
        async with sites("memory", tmp_path) as start:
            asker, data, stallers = await start(9), content(4), []
            for number in range(1, 6):
                peer = await start(number)
                stallers.append(Liar(peer.host, data, lambda index, unit: unit if index == 3 else None))
                await connect(asker.host, peer.host)
            blob = await asker.exchange.find(tensor_root(data), is_owed=True)
            await until(lambda: len({index for one in stallers for index in one.asked}) == 4)
            holder = await start(6)
            put(holder.store, data)
            await connect(asker.host, holder.host)
            begun = trio.current_time()
            assert b"".join([piece async for piece in blob.read(0, blob.size)]) == data
            return trio.current_time() - begun

    simulated_seconds = trio.run(fetch, clock=MockClock(autojump_threshold=0))
    assert simulated_seconds < 1 + 2 * HEDGE_SECONDS, "new peers are looked for every second"


@pytest.mark.trio
async def test_a_fetch_reports_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(root: bytes, size: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    async with sites("memory", tmp_path) as start:
        holder, asker = await start(1), await start(2)
        await connect(asker.host, holder.host)
        monkeypatch.setattr(asker.store, "begin_fetch", fail)
        with pytest.raises(BlobDiskFull, match="No space left"):
            await asker.get(put(holder.store, content(1)))
