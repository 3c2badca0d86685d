"""The pinned library is the one that the containment was written for. Read p2p/containment.py first."""

from __future__ import annotations

import inspect
from importlib.metadata import version
from typing import Any

import pytest
import trio
from libp2p.host.basic_host import BasicHost
from libp2p.io.trio import TrioTCPStream
from libp2p.network.auto_connector import AutoConnector
from libp2p.network.connection.swarm_connection import SwarmConn
from libp2p.network.stream.net_stream import NetStream
from libp2p.network.swarm import Swarm
from libp2p.peer.id import ID
from libp2p.pubsub.gossipsub import GossipSub
from libp2p.pubsub.pubsub import Pubsub
from libp2p.pubsub.rpc_queue import PriorityQueue, RpcQueue
from libp2p.stream_muxer import muxer_multistream
from libp2p.stream_muxer.yamux import yamux
from libp2p.transport.tcp import tcp

from solvent.p2p.containment import (
    _HEADER,
    GuardedHost,
    GuardedSwarm,
    GuardedYamux,
    _GuardedMuxer,
    _Inspector,
    _NoDialling,
    _ThriftyStream,
)
from solvent.p2p.host import SocketHost
from solvent.p2p.interface import AddressInUse, Verdict
from solvent.p2p.pubsub import GuardedPubsub, GuardedRouter, _OutgoingQueue

from .attacker import attacking
from .conftest import PATIENCE, QUICK, connect, hosts, next_message, until_delivered
from .test_discovery import until

OVERRIDDEN = [
    (
        GuardedYamux,
        yamux.Yamux,
        ("start", "_write_frame", "open_stream", "accept_stream", "handle_incoming", "_read_data_body"),
    ),
    (_ThriftyStream, yamux.YamuxStream, ("_auto_tune_and_send_window_update", "write", "reset")),
    (_GuardedMuxer, muxer_multistream.MuxerMultistream, ("new_conn",)),
    (_NoDialling, AutoConnector, ("run_background_task", "maybe_connect", "record_disconnect")),
    (GuardedSwarm, Swarm, ("_handle_inbound_connection", "upgrade_outbound_raw_conn", "add_conn")),
    (GuardedHost, BasicHost, ("_schedule_identify", "_swarm_stream_handler", "get_public_key", "get_private_key")),
    (
        GuardedRouter,
        GossipSub,
        (
            "_check_equivocation",
            "publish",
            "on_peer_subscribed",
            "_get_peers_to_send",
            "gossip_heartbeat",
            "_emit_control_msgs",
            "_select_peers_for_pruning",
        ),
    ),
    (_OutgoingQueue, PriorityQueue, ("push", "pop")),
    (
        GuardedPubsub,
        Pubsub,
        ("continuously_read_stream", "push_msg", "_handle_new_peer", "write_msg", "handle_sending_messages"),
    ),
]


def test_the_library_is_the_pinned_one() -> None:
    assert version("libp2p") == "0.8.1", "each work-around must be tried again on another version"


@pytest.mark.parametrize(("ours", "base", "names"), OVERRIDDEN, ids=lambda value: getattr(value, "__name__", None))
def test_overridden_methods_exist_with_the_same_parameters(ours: type, base: type, names: tuple[str, ...]) -> None:
    for name in names:
        assert name in vars(ours), f"{ours.__name__}.{name} is gone"
        assert name in vars(base), f"{base.__name__}.{name} is gone: its override does nothing now"
        theirs = list(inspect.signature(vars(base)[name]).parameters)
        assert list(inspect.signature(vars(ours)[name]).parameters) == theirs


@pytest.mark.parametrize(
    ("function", "text", "bug"),
    [
        (Swarm._do_handle_inbound_connection, "await self.manager.wait_finished()", "3: a place is held for ever"),
        (tcp._open_reuseport_listeners, "_set_reuse_flags", "4: two nodes may listen on one port"),
        (yamux.Yamux._write_frame, "await self.secured_conn.write(data)", "5: a cancelled write corrupts"),
        (yamux.Yamux.handle_incoming, "recv_window = 0", "6: violations of the window are only logged"),
        (muxer_multistream.MuxerMultistream.new_conn, "yamux_conn = Yamux(", "7: the class is fixed"),
        (Pubsub.validate_msg, "if not validator(msg_forwarder, msg)", "8: a validator may raise"),
        (Swarm.dial_peer, "_negative_peer_cache.mark_failed", "10: a failed dial bars the next"),
        (yamux.YamuxStream.write, "trio.move_on_after(5.0)", "12: a writer that starves is cut off"),
        (yamux.Yamux.open_stream, "stream_backlog_semaphore.acquire()", "13: leaked streams block new ones"),
        (TrioTCPStream.get_remote_address, "len(remote_addr) != 2", "14: IPv6 peers have no address"),
        (yamux.Yamux.handle_incoming, "await self._write_frame(ack_header)", "15: the reader waits to write"),
        (Swarm.new_stream, "connections = await self.dial_peer(peer_id)", "17: opening a stream dials"),
        (SwarmConn._handle_muxed_stream, "await self.swarm.common_stream_handler", "1: a handler's error spreads"),
        (NetStream.__init__, "self._state_lock = trio.Lock()", "each read and write yields to the scheduler"),
        (RpcQueue.__init__, "PriorityQueue(max_size)", "the outgoing queue is where it was"),
    ],
)
def test_each_upstream_bug_that_is_worked_around_still_exists(function: object, text: str, bug: str) -> None:
    """When one of these fails the library has changed: see whether the work-around can go."""
    assert text in inspect.getsource(function), bug  # type: ignore[arg-type]


@pytest.mark.trio
async def test_a_port_in_use_is_reported() -> None:
    """Bug 4."""
    async with hosts("socket") as make:
        first = await make(1)
        address = first.addresses()[0].split("/p2p/")[0]
        second = SocketHost(b"2" * 32, "test", ("votes",), address, parameters=QUICK)
        with pytest.RaisesGroup(AddressInUse):
            async with trio.open_nursery() as nursery:
                await nursery.start(second.run)


@pytest.mark.trio
async def test_connections_use_the_guarded_class() -> None:
    """Bug 7."""
    async with hosts("socket") as make:
        host = await make(1)
        assert isinstance(host, SocketHost)
        async with attacking(host):
            assert host._engine is not None
            connections = host._engine.host.get_network().get_connections()
            assert connections
            assert all(isinstance(connection.muxed_conn, GuardedYamux) for connection in connections)


@pytest.mark.trio
async def test_gossip_does_not_dial_a_peer_that_has_left() -> None:
    """Bug 17."""
    async with hosts("socket") as make:
        host, other = await make(1), await make(2)
        assert isinstance(host, SocketHost)
        assert host._engine is not None
        pubsub = host._engine.pubsub
        await connect(host, other)
        host.disconnect(other.id)
        await until(lambda: not (host.peers() or other.peers() or pubsub.peers))

        await pubsub._handle_new_peer_with_retry(ID.from_base58(other.id))  # as a retry that was waiting meanwhile
        assert not host.peers()


@pytest.mark.trio
async def test_streams_release_their_slots() -> None:
    """Bug 13."""
    async with hosts("socket") as make:
        client, server = await make(1), await make(2)
        assert isinstance(client, SocketHost)

        async def wait(peer: str, payload: bytes) -> bytes:
            if payload:
                await trio.sleep_forever()
            return b""

        server.serve("/wait/1", wait)
        await connect(client, server)
        assert client._engine is not None
        muxer = client._engine.host.get_network().get_connections()[0].muxed_conn
        for number in range(30):
            with trio.move_on_after(0.01 if number % 2 else PATIENCE):
                await client.request(server.id, "/wait/1", bytes(number % 2), limit=10, timeout=PATIENCE)
        assert muxer.stream_backlog_semaphore.value >= 256 - 4  # type: ignore[attr-defined]


def test_the_node_key_decides_the_peer_id() -> None:
    first, again = (SocketHost(b"k" * 32, "test", ()) for _ in range(2))
    assert first.id == again.id
    assert first.id.startswith("12D3KooW")
    with pytest.raises(ValueError, match="32 bytes"):
        SocketHost(b"short", "test", ())


@pytest.mark.extended
@pytest.mark.trio
async def test_small_messages_are_not_answered_one_by_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """Windows are opened again in time, though: more goes through one stream than it may hold."""
    opened: list[int] = []

    async def write(connection: Any, frame: bytes) -> None:
        _, kind, flags, _, more = _HEADER.unpack(frame[: _HEADER.size])
        if kind == yamux.TYPE_WINDOW_UPDATE and not flags:
            opened.append(more)
        await connection._connection.write(frame)

    monkeypatch.setattr(_Inspector, "write", write, raising=False)
    async with hosts("socket") as make:
        first, second = await make(1), await make(2)
        await connect(first, second)
        second.answer(await until_delivered(first, second, "votes", b"first"), Verdict.ACCEPT)
        for number in range(400):
            first.publish("votes", number.to_bytes(2, "big") + bytes(900))
            second.answer(await next_message(second), Verdict.ACCEPT)
    assert sum(opened) > 100_000
    assert len(opened) < 10
