"""Reserved peers on real sockets: always dialled, never turned away or passed on, and optionally the only ones."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest
import trio

from solvent.cli.ports import reserve_port
from solvent.p2p.host import Contacts, SocketHost
from solvent.p2p.interface import GossipParameters, Limits, PeerBanned, PeerUnreachable

from .conftest import next_message
from .test_discovery import until

pytestmark = [pytest.mark.trio, pytest.mark.usefixtures("quick_maintenance")]

VALIDATOR, SENTRY, STRANGER, OTHER = 1, 2, 3, 4
StartNode = Callable[..., Awaitable[SocketHost]]


@pytest.fixture
def quick_maintenance(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.p2p.host._MAINTENANCE_SECONDS", 0.05)


@asynccontextmanager
async def nodes() -> AsyncIterator[StartNode]:
    async with trio.open_nursery() as nursery:

        async def start(number: int, contacts: Contacts | None = None, port: int = 0, **options: Any) -> SocketHost:
            listen = f"/ip4/127.0.0.1/tcp/{port}"
            host = SocketHost(bytes([number]) * 32, "test", ("votes",), listen, contacts=contacts, **options)
            await nursery.start(host.run)
            return host

        yield start
        nursery.cancel_scope.cancel()


def address_of(number: int, port: int) -> str:
    return f"/ip4/127.0.0.1/tcp/{port}/p2p/{SocketHost(bytes([number]) * 32, '', ()).id}"


def peers_of(host: SocketHost) -> set[str]:
    return {peer.id for peer in host.peers()}


async def test_a_reserved_only_node_neither_dials_nor_accepts_others() -> None:
    async with nodes() as start:
        stranger = await start(STRANGER, Contacts(target_peers=0))
        sentry = await start(SENTRY, Contacts(stranger.addresses()))
        await until(lambda: bool(sentry.book.sample(16)))
        known = sentry.book.dump()
        contacts = Contacts(stranger.addresses(), known=known, reserved=sentry.addresses(), reserved_only=True)
        validator = await start(VALIDATOR, contacts)
        await until(lambda: peers_of(validator) == {sentry.id})

        with suppress(PeerUnreachable):  # the stranger may finish its side of the handshake first
            await stranger.dial(validator.addresses()[0])
        await until(lambda: validator.id not in peers_of(stranger))
        with pytest.raises(PeerBanned, match="not a reserved peer"):
            await validator.dial(stranger.addresses()[0])
        assert not await validator.reach_out(8)
        assert len(validator.book) == 0
        events = []
        with trio.move_on_after(0.01):
            while True:
                events.append(await validator.receive())
        assert [event.peer.id for event in events] == [sentry.id]  # type: ignore[union-attr]


@pytest.mark.parametrize("is_listed", [True, False], ids=["by the sentry's list", "by announcing no address"])
async def test_a_sentry_does_not_pass_on_its_validators_address(is_listed: bool) -> None:
    async with nodes() as start:
        port = reserve_port()
        sentry = await start(SENTRY, Contacts(reserved=(address_of(VALIDATOR, port),) if is_listed else ()))
        validator = await start(VALIDATOR, Contacts(reserved=sentry.addresses(), reserved_only=not is_listed), port)
        await until(lambda: bool(sentry.peers()))
        stranger = await start(STRANGER, Contacts(sentry.addresses()))
        await until(lambda: sentry.book.get(stranger.id) is not None)
        assert sentry.book.sample(16) == list(stranger.addresses())
        assert sentry.announced.keys() == {stranger.id}
        assert validator.id.encode() not in sentry.book.dump()


async def test_a_reserved_node_is_dialled_until_it_answers_and_after_it_hangs_up(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with nodes() as start:
        port = reserve_port()
        address = address_of(SENTRY, port)
        own = address_of(VALIDATOR, reserve_port())
        validator = await start(VALIDATOR, Contacts(target_peers=0, reserved=(own, address)))
        await until(lambda: bool(caplog.messages))
        sentry = await start(SENTRY, Contacts(target_peers=0), port)
        await until(lambda: bool(sentry.peers()) and "connected now" in caplog.text)
        assert caplog.messages[0].startswith(f"the reserved node {address} cannot be reached")
        assert caplog.messages[-1] == f"the reserved node {address} is connected now"

        [first] = sentry.peers()
        sentry.disconnect(validator.id)
        await until(lambda: any(peer is not first for peer in sentry.peers()))


async def test_a_full_node_accepts_a_reserved_peer_which_takes_no_slot() -> None:
    async with nodes() as start:
        unreachable = address_of(VALIDATOR, reserve_port())  # as behind NAT, so that only the validator can dial
        limits = Limits(connections=1, inbound_connections=1, connections_per_address=1)
        sentry = await start(SENTRY, Contacts(target_peers=0, reserved=(unreachable,)), limits=limits)
        stranger = await start(STRANGER, Contacts(target_peers=0))
        other = await start(OTHER, Contacts(target_peers=0))
        await stranger.dial(sentry.addresses()[0])
        await until(lambda: peers_of(sentry) == {stranger.id})
        with suppress(PeerUnreachable):
            await other.dial(sentry.addresses()[0])
        await until(lambda: not other.peers())

        validator = await start(VALIDATOR, Contacts(reserved=sentry.addresses(), reserved_only=True))
        await until(lambda: peers_of(sentry) == {stranger.id, validator.id})
        sentry.disconnect(stranger.id)
        await until(lambda: peers_of(sentry) == {validator.id} and not stranger.peers())
        await other.dial(sentry.addresses()[0])
        await until(lambda: peers_of(sentry) == {other.id, validator.id})


async def test_a_reserved_peer_gets_gossip_outside_the_mesh() -> None:
    async with nodes() as start:
        silent = GossipParameters(heartbeat_seconds=3600)  # nothing repairs the mesh, or announces messages
        validator = await start(VALIDATOR, Contacts(target_peers=0), parameters=silent)
        sentry = await start(SENTRY, Contacts(reserved=validator.addresses()), parameters=silent)
        assert sentry._engine is not None
        pubsub = sentry._engine.pubsub
        await until(lambda: bool(pubsub.peers) and any(pubsub.gossip.mesh.values()))
        for members in pubsub.gossip.mesh.values():
            members.clear()
        sentry.publish("votes", b"prevote")
        assert (await next_message(validator)).data == b"prevote"
