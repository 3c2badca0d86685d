"""Blobs between two nodes that cannot dial each other, through a node that both have dialled."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from solvent.chain.network.messages import BLOB_SIZE, BLOB_UNITS, BlobUnit, BlobUnitsRequest, encode_message
from solvent.node.blobs import search
from solvent.node.blobs.errors import BlobError, BlobMissing
from solvent.node.blobs.fetch import ASK_SECONDS, ask_size, request_units
from solvent.node.blobs.rates import SAVED_SECONDS
from solvent.node.blobs.search import ANSWER_SECONDS, SEARCHES_PER_PEER
from solvent.node.blobs.server import STREAMS_PER_PEER
from solvent.node.blobs.units import UNIT_BYTES
from solvent.node.config import RELAY_BANDWIDTH
from solvent.p2p.interface import PeerId, RequestRefused
from solvent.runtime.commitments import tensor_root
from tests.node.blobs.sites import MIB, Liar, Site, content, reading, sites, until
from tests.node.blobs.stores import put
from tests.p2p.conftest import connect
from tests.p2p.memory_host import MemoryHost

pytestmark = [pytest.mark.trio, pytest.mark.usefixtures("without_threads")]
NOWHERE = bytes(32)


@pytest.fixture
def without_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Do a thread's work at once, or the simulated clock would jump meanwhile."""

    async def run_sync(function, *arguments, **_):
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)


@asynccontextmanager
async def star(folder: Path, homes: int, bandwidth: int = RELAY_BANDWIDTH) -> AsyncIterator[list[Site]]:
    """Yield a simulated relay, and then the homes that have dialled it."""
    async with sites("memory", folder) as start:
        relay = await start(0, relay_bandwidth=bandwidth)
        others = [await start(number + 1) for number in range(homes)]
        for home in others:
            hide(home)
            await connect(home.host, relay.host)
        yield [relay, *others]


def hide(site: Site) -> None:
    assert isinstance(site.host, MemoryHost)
    site.host.is_hidden = True


def silence(site: Site) -> None:
    async def never(peer: PeerId, question: bytes) -> bytes:
        await trio.sleep_forever()
        raise AssertionError

    site.host.serve(f"/{BLOB_SIZE}", never)


async def time_miss(site: Site, root: bytes) -> float:
    began = trio.current_time()
    with pytest.raises(BlobMissing):
        await site.get(root)
    return trio.current_time() - began


async def time_download(site: Site, root: bytes) -> float:
    began = trio.current_time()
    assert tensor_root(await site.get(root)) == root
    return trio.current_time() - began


@pytest.mark.parametrize("size", [0, 5000, 2 * UNIT_BYTES, 17 * UNIT_BYTES + 5])
async def test_a_blob_passes_through_a_relay_which_stores_nothing(
    size: int, tmp_path: Path, autojump_clock: MockClock
) -> None:
    async with star(tmp_path, 3) as (relay, holder, asker, _):
        data = content(21)[:size]
        root = put(holder.store, data)
        files = set((tmp_path / "0").rglob("*"))
        assert await asker.get(root) == data
        assert set((tmp_path / "0").rglob("*")) == files
        assert relay.store.size(root) is None
        await until(lambda: not relay.exchange.relay_counts.streams)
        assert (relay.exchange.relay_counts.found, relay.exchange.relay_counts.bytes) == (1, size)
        assert asker.host.score(relay.host.id) == relay.host.score(holder.host.id) == 0


@pytest.mark.extended
async def test_over_sockets_a_node_relays_only_for_a_peer_that_it_could_not_dial_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with sites("socket", tmp_path) as start:
        relay, asker, home, public = [await start(number) for number in range(4)]
        await connect(public.host, relay.host)
        await connect(asker.host, relay.host)
        await until(lambda: not relay.host.hidden_from(asker.host.id))

        async def behind_nat(host: str, port: int) -> bool:
            return False

        monkeypatch.setattr("solvent.p2p.host.is_libp2p_node", behind_nat)
        await connect(home.host, relay.host)
        data = content(40)
        assert await asker.get(put(home.store, data)) == data
        with pytest.raises(RequestRefused, match="not here"):
            await ask_size(asker.host, relay.host.id, put(public.store, b"for those who dial"))


async def test_a_miss_marks_the_blob_as_wanted_at_the_homes_and_it_is_found_once_uploaded(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    async with star(tmp_path, 2) as (relay, solver, verifier):
        root = tensor_root(b"a checkpoint")
        assert await time_miss(verifier, root) < 0.1
        assert solver.store.wanted.among([root]) == relay.store.wanted.among([root]) == [root]
        put(solver.store, b"a checkpoint")
        await trio.sleep(3)
        assert await verifier.get(root) == b"a checkpoint"


async def test_with_no_bandwidth_nothing_is_relayed_or_asked(tmp_path: Path, autojump_clock: MockClock) -> None:
    async with star(tmp_path, 2, bandwidth=0) as (_, holder, asker):
        await time_miss(asker, put(holder.store, b"kept at home"))
        await time_miss(asker, NOWHERE)
        assert holder.store.wanted.count == 0


async def test_two_requesters_of_one_blob_are_both_served(tmp_path: Path, autojump_clock: MockClock) -> None:
    async with star(tmp_path, 3) as (_, holder, first, second):
        data = content(3)
        root = put(holder.store, data)
        async with reading(first, root) as one, reading(second, root) as other:
            pass
        assert one == other == [data]


async def test_further_blobs_of_one_holder_are_found_without_asking_the_others(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    async with star(tmp_path, 3) as (_, holder, asker, bystander):
        for number in range(4):
            await time_download(asker, put(holder.store, bytes([number])))
        assert bystander.store.wanted.count == 1
        await time_download(asker, put(bystander.store, b"elsewhere"))


@pytest.mark.parametrize("lie", ["size", "unit"])
async def test_a_lie_costs_the_liar_and_not_the_relay(lie: str, tmp_path: Path, autojump_clock: MockClock) -> None:
    async with star(tmp_path, 2) as (relay, liar, asker):
        data = content(4)
        if lie == "size":
            Liar(liar.host, data, lambda index, unit: unit, size=len(data) - 1)
        else:
            Liar(liar.host, data, lambda index, unit: BlobUnit(unit.path, bytes(UNIT_BYTES)) if index == 1 else unit)
        with pytest.raises(BlobError):
            await asker.get(tensor_root(data))
        assert asker.host.score(relay.host.id) == 0
        assert relay.host.score(liar.host.id) < 0 or liar.host.peers() == ()


async def test_a_peer_that_claims_a_blob_and_stalls_does_not_hide_its_holder(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    async with star(tmp_path, 3) as (relay, staller, holder, asker):
        data = content(4)
        Liar(staller.host, data, lambda index, unit: unit if index == 3 else None)
        assert await ask_size(asker.host, relay.host.id, tensor_root(data)) == len(data)
        assert await asker.get(put(holder.store, data)) == data


async def test_a_transfer_continues_from_another_holder_when_its_holder_leaves(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    async with star(tmp_path, 3, bandwidth=MIB) as (relay, leaver, stayer, asker):
        data = content(12)
        async with reading(asker, put(leaver.store, data)) as got:
            await until(lambda: relay.exchange.relay_counts.bytes > MIB)
            put(stayer.store, data)
            leaver.host.disconnect(relay.host.id)
        assert got == [data]


async def test_a_silent_home_delays_no_hit_and_only_the_first_miss(tmp_path: Path, autojump_clock: MockClock) -> None:
    async with star(tmp_path, 3) as (relay, holder, asker, silent):
        silence(silent)
        assert await time_download(asker, put(holder.store, b"here")) < 0.1
        assert ANSWER_SECONDS <= await time_miss(asker, NOWHERE) < ASK_SECONDS
        await trio.sleep(ASK_SECONDS)
        assert await time_miss(asker, NOWHERE) < 0.1
        assert relay.exchange.relay_counts.missing == 2


async def test_a_question_does_not_circle_among_relays(tmp_path: Path, autojump_clock: MockClock) -> None:
    async with sites("memory", tmp_path) as start:
        ring = [await start(number) for number in range(3)]
        for site, following in zip(ring, [*ring[1:], ring[0]], strict=True):
            hide(site)
            await connect(site.host, following.host)
        await time_miss(ring[0], NOWHERE)
        await trio.sleep(2 * ASK_SECONDS)
        asked = [site.store.wanted.count for site in ring]
        await trio.sleep(30)
        assert [site.store.wanted.count for site in ring] == asked
        assert max(asked) <= 4


@pytest.mark.extended
async def test_requesters_share_the_bandwidth_and_keep_to_it(tmp_path: Path, autojump_clock: MockClock) -> None:
    async with star(tmp_path, 3, bandwidth=MIB) as (_, holder, greedy, modest):
        large, small = put(holder.store, content(24)), put(holder.store, content(4, salt=1))
        began = trio.current_time()
        async with reading(greedy, large):
            await trio.sleep(1)
            assert await time_download(modest, small) < 3  # a second alone
        assert 7 - 2 * SAVED_SECONDS < trio.current_time() - began < 8


async def test_a_blob_arrives_at_a_bandwidth_that_takes_seconds_for_a_unit(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    async with star(tmp_path, 2, bandwidth=UNIT_BYTES // 4) as (_, holder, asker):
        assert 28 <= await time_download(asker, put(holder.store, content(8))) < 60


async def test_a_requester_that_does_not_read_keeps_nobody_from_the_holder(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    async with star(tmp_path, 3) as (relay, holder, idler, asker), trio.open_nursery() as nursery:
        data = content(3)
        root = put(holder.store, data)

        async def idle() -> None:
            question = encode_message(BlobUnitsRequest(root, 0, 3))
            async with idler.host.stream(relay.host.id, f"/{BLOB_UNITS}", question, limit=MIB, timeout=30) as units:
                await anext(units)
                await trio.sleep_forever()

        for _ in range(STREAMS_PER_PEER):
            nursery.start_soon(idle)
        await until(lambda: relay.exchange.relay_counts.streams == STREAMS_PER_PEER)
        with pytest.raises(RequestRefused, match="busy"):
            await anext(request_units(idler.host, relay.host.id, root, len(data), range(1)))
        assert await time_download(asker, root) < 0.1
        nursery.cancel_scope.cancel()


@pytest.mark.extended
@pytest.mark.parametrize("limit", ["MISSES", "WASTED"])
async def test_a_peer_that_asks_for_missing_blobs_without_end_slows_nobody_else(
    limit: str, tmp_path: Path, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    burst = 20
    monkeypatch.setattr(search, f"{limit}_AT_ONCE", burst)
    async with star(tmp_path, 6) as (relay, holder, asker, flooder, *_), trio.open_nursery() as nursery:
        roots = (number.to_bytes(32) for number in range(10**9))

        async def flood() -> None:
            while True:
                with suppress(RequestRefused):
                    await ask_size(flooder.host, relay.host.id, next(roots))
                await trio.sleep(0.15)

        alone = await time_download(asker, put(holder.store, content(3)))
        began = trio.current_time()
        for _ in range(2 * SEARCHES_PER_PEER):
            nursery.start_soon(flood)
        for second in range(1, 4):
            await trio.sleep_until(began + second)
            assert await time_download(asker, put(holder.store, content(3, salt=second))) < alone + 0.06
        allowed = burst + getattr(search, f"{limit}_PER_SECOND") * (trio.current_time() - began)
        cost_of_a_search = 1 if limit == "MISSES" else 5
        assert 0 < holder.store.wanted.count <= allowed / cost_of_a_search + SEARCHES_PER_PEER
        assert relay.exchange.relay_counts.refused > 0
        nursery.cancel_scope.cancel()
