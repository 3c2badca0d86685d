"""A node's addresses on real sockets: public ones, IPv6, and boot nodes with the wrong peer id."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
import trio

from solvent.cli.ports import reserve_port
from solvent.p2p.addresses import Address, parse_address, unmapped
from solvent.p2p.host import Contacts, SocketHost
from solvent.p2p.identify import confirm
from solvent.p2p.interface import PeerUnreachable

from .conftest import PATIENCE, connect


async def start(nursery: trio.Nursery, number: int, listen: str = "/ip4/127.0.0.1/tcp/0", **more: Any) -> SocketHost:
    host = SocketHost(bytes([number]) * 32, "test", ("votes",), listen, contacts=Contacts(target_peers=0, **more))
    await nursery.start(host.run)
    return host


async def until(is_so: Callable[[], object]) -> None:
    with trio.fail_after(PATIENCE):
        while not is_so():
            await trio.sleep(0.01)


@pytest.mark.trio
async def test_peers_pass_on_a_public_address_only_if_a_node_answers_there(nursery: trio.Nursery) -> None:
    hub, port = await start(nursery, 1), reserve_port()
    public = f"/ip4/127.0.0.7/tcp/{port}"
    honest = await start(nursery, 2, public, public=(public,))
    wrong = await start(nursery, 3, public=(f"/ip4/127.0.0.8/tcp/{reserve_port()}",))
    for host in (honest, wrong):
        await connect(host, hub)
    await until(lambda: len(hub.book.sample(8)) == 2)
    assert honest.addresses()[0] == f"{public}/p2p/{honest.id}"
    assert set(hub.book.sample(8)) == {honest.addresses()[0], wrong.addresses()[1]}


@pytest.mark.trio
async def test_a_forwarded_port_replaces_the_one_that_is_listened_on(nursery: trio.Nursery) -> None:
    hub, node = await start(nursery, 1), await start(nursery, 2, public=(f"/ip4/127.0.0.1/tcp/{reserve_port()}",))
    await connect(node, hub)
    await until(lambda: hub.book.sample(8))
    assert hub.book.sample(8) == [node.addresses()[0]]


@pytest.mark.trio
async def test_a_distant_peer_cannot_have_this_machine_dialled(nursery: trio.Nursery) -> None:
    local = parse_address((await start(nursery, 1)).addresses()[0])
    assert await confirm(local, "127.0.0.1") == local
    for host in ("127.0.0.1", "::ffff:7f00:1"):
        assert await confirm(Address("ip6" if ":" in host else "ip4", host, local.port, local.peer), "10.0.0.1") is None


@pytest.mark.trio
async def test_a_node_on_all_ipv6_interfaces_has_peers_of_both_kinds(nursery: trio.Nursery) -> None:
    hub = await start(nursery, 1, "/ip6/::/tcp/0")
    four, six = await start(nursery, 2), await start(nursery, 3, "/ip6/::1/tcp/0")
    port = parse_address(hub.addresses()[0]).port
    await four.dial(f"/ip4/127.0.0.1/tcp/{port}/p2p/{hub.id}")
    await six.dial(f"/ip6/::1/tcp/{port}/p2p/{hub.id}")
    await until(lambda: len(hub.book.sample(8)) == 2)
    assert (hub.address_of(four.id), hub.address_of(six.id), six.address_of(hub.id)) == ("127.0.0.1", "::1", "::1")
    assert set(hub.book.sample(8)) == {*four.addresses(), *six.addresses()}
    assert unmapped("fe80::1%eth0") == "fe80::1"


@pytest.mark.trio
async def test_a_boot_node_with_the_wrong_peer_id_is_logged_once(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    there, meant = await start(nursery, 1), SocketHost(bytes([9]) * 32, "test", ())
    address = there.addresses()[0].replace(there.id, meant.id)
    node = await start(nursery, 2, bootnodes=(address,))
    for _ in range(2):
        with pytest.raises(PeerUnreachable):
            await node.dial(address)
    (line,) = (record.getMessage() for record in caplog.records if record.name.startswith("solvent"))
    assert line.startswith(f"the boot node {address} has the wrong peer id: {there.id} answers there")
