"""Which peers a node takes for hidden from one another, and the boot nodes through which those meet."""

from __future__ import annotations

import pytest
import trio

from solvent.cli.ports import reserve_port
from solvent.p2p.addresses import parse_address
from solvent.p2p.host import Contacts, SocketHost
from solvent.p2p.interface import Peer
from solvent.p2p.reachability import list_hidden

from .conftest import PATIENCE, connect

ABROAD, ELSEWHERE, LAN, IPV6 = "/ip4/1.2.3.4", "/ip4/5.6.7.8", "/ip4/192.168.1.5", "/ip6/2a00::1"


def peer(name: str, host: str, inbound: bool = True) -> Peer:
    return Peer(name, f"{host}/tcp/50000", inbound)


@pytest.mark.parametrize(
    ("origin", "host", "is_confirmed", "is_hidden"),
    [
        (ABROAD, ELSEWHERE, False, True),
        (ABROAD, ELSEWHERE, True, False),
        (ABROAD, LAN, True, True),
        (ABROAD, IPV6, True, True),
        (LAN, ELSEWHERE, True, False),
    ],
)
def test_a_peer_is_hidden_unless_it_was_reached_at_an_address_that_the_requester_can_use(
    origin: str, host: str, is_confirmed: bool, is_hidden: bool
) -> None:
    requester, other = peer("requester", origin), peer("other", host)
    confirmed = {"other": parse_address(f"{host}/tcp/30333")} if is_confirmed else {}
    assert list_hidden([requester, other], confirmed, requester) == ["other"] * is_hidden


def test_an_address_that_two_peers_share_confirms_neither() -> None:
    requester, address = peer("requester", ABROAD), parse_address(f"{ELSEWHERE}/tcp/30333")
    peers = [requester, peer("one", ELSEWHERE), peer("two", ELSEWHERE)]
    assert list_hidden(peers, {"one": address, "two": address}, requester) == ["one", "two"]


def test_a_node_that_only_its_own_network_has_dialled_relays_nothing_abroad() -> None:
    requester = peer("requester", ABROAD, inbound=False)
    assert list_hidden([requester, peer("neighbour", LAN)], {}, requester) == []


async def start(nursery: trio.Nursery, number: int, contacts: Contacts) -> SocketHost:
    host = SocketHost(bytes([number]) * 32, "test", ("votes",), contacts=contacts)
    await nursery.start(host.run)
    return host


@pytest.mark.extended
@pytest.mark.trio
async def test_a_sentry_passes_no_question_to_its_validator(nursery: trio.Nursery) -> None:
    validator_id = SocketHost(bytes([2]) * 32, "test", ()).id
    sentry = await start(
        nursery, 1, Contacts(target_peers=0, reserved=(f"/ip4/127.0.0.1/tcp/{reserve_port()}/p2p/{validator_id}",))
    )
    validator = await start(nursery, 2, Contacts(reserved=sentry.addresses(), reserved_only=True))
    requester = await start(nursery, 3, Contacts(target_peers=0))
    await connect(requester, sentry)
    with trio.fail_after(PATIENCE):
        while len(sentry.peers()) < 2:
            await trio.sleep(0.01)
    assert sentry.hidden_from(requester.id) == validator.hidden_from(sentry.id) == ()


@pytest.mark.extended
@pytest.mark.trio
async def test_a_node_that_nobody_dials_dials_its_boot_node_although_it_has_enough_peers(nursery: trio.Nursery) -> None:
    boot, other = [await start(nursery, number, Contacts(target_peers=0)) for number in (1, 2)]
    home = await start(nursery, 3, Contacts(boot.addresses(), target_peers=1))
    await home.dial(other.addresses()[0])
    with trio.fail_after(PATIENCE):
        while not boot.peers():
            await trio.sleep(0.01)
        (first,) = boot.peers()
        boot.disconnect(home.id)
        while not any(again is not first for again in boot.peers()):
            await trio.sleep(0.01)
    assert len(boot.peers()) == 1
