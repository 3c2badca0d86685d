"""A node that does not follow its chain says why, and peers notice that their upgrades differ."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio

from solvent.chain.ledger import open_ledger
from solvent.chain.network.messages import UPGRADES, ScheduledUpgrade, UpgradeSchedule
from solvent.node.config import NodeConfig
from solvent.node.network_service import NetworkNode
from solvent.node.networks import NetworkConfig, local_genesis, starting_on
from solvent.node.simulation.disk import MemoryDatabase
from solvent.node.stall import LOOK_SECONDS, STALL_SECONDS, StallWatch
from solvent.node.upgrade_schedules import WARNING_SECONDS, ScheduleWatch
from solvent.p2p.interface import RequestRefused
from tests.support.passive_network import PassiveNetwork
from tests.support.validators import NAMES, network_genesis


def watch_for(network: PassiveNetwork, name: str, seconds: float) -> None:
    """Run the network while one node watches for a stall."""
    node = network.nodes[name]
    watch = StallWatch(node.chain, ScheduleWatch(node.chain.ledger, node.genesis), True, network.now)
    for _ in range(round(seconds / LOOK_SECONDS)):
        network.run(LOOK_SECONDS)
        watch.look(list(node.chain.sync.peers), (), network.now)


def build_watch(upgrades: dict[str, int]) -> ScheduleWatch:
    genesis = local_genesis() | {"upgrades": upgrades}
    return ScheduleWatch(open_ledger(MemoryDatabase("test"), genesis), genesis)


def test_a_node_without_peers_warns_at_regular_intervals(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with PassiveNetwork(tmp_path, (), network_genesis()) as network:
        network.add("Full")
        watch_for(network, "Full", 3 * STALL_SECONDS)
    assert [message.split()[5] for message in caplog.messages] == ["30", "60", "90"]
    assert all("this node has no peers" in message for message in caplog.messages)


def test_a_node_without_peers_names_each_boot_nodes_problem(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    problems = {"/dns/a/tcp/1": "does not answer", "/dns/b/tcp/1": "is banned"}
    with PassiveNetwork(tmp_path, (), network_genesis()) as network:
        network.add("Full")
        node = network.nodes["Full"]
        watch = StallWatch(node.chain, ScheduleWatch(node.chain.ledger, node.genesis), True, network.now)
        for _ in range(round(STALL_SECONDS / LOOK_SECONDS)):
            watch.look([], (), network.now, problems)
    (warning,) = caplog.messages
    assert warning.endswith(
        "no peers. The boot node /dns/a/tcp/1 does not answer. The boot node /dns/b/tcp/1 is banned"
    )


@pytest.mark.extended
def test_a_node_is_quiet_until_finality_stops(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with PassiveNetwork(tmp_path) as network:
        watch_for(network, "Alice", STALL_SECONDS + 4)
        assert caplog.messages == []
        network.disconnect("Charlie")
        network.disconnect("Dave")
        watch_for(network, "Alice", STALL_SECONDS + 10)
    (warning,) = caplog.messages
    assert "there are new blocks, but no finality" in warning


@pytest.mark.extended
def test_a_rejected_block_points_to_the_upgrades_if_peers_send_no_schedule(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    names = NAMES[:1]
    with PassiveNetwork(tmp_path, names, network_genesis(names) | {"upgrades": {"2": 1}}) as network:
        network.genesis = network.genesis | {"upgrades": {"4": 1}}
        network.add("Full")
        watch_for(network, "Full", STALL_SECONDS)
    (warning,) = caplog.messages
    assert "block 1 is invalid here" in warning
    assert "another schedule of runtime upgrades; this node has version 4 from block 1" in warning


@pytest.mark.extended
def test_an_upgrade_that_the_chain_has_missed_is_not_in_its_schedule(tmp_path: Path) -> None:
    """Validators restarted with another file stay on their runtime, unlike a new node with that same file."""
    names = NAMES[:1]
    with PassiveNetwork(tmp_path, names, network_genesis(names) | {"upgrades": {"2": 1}}) as network:
        network.run(10)
        renamed = ScheduleWatch(network.nodes["Alice"].chain.ledger, network.genesis | {"upgrades": {"4": 1}})
        newcomer = build_watch({"4": 1})
        newcomer.on_schedule("alice", renamed.build_schedule())
    assert "it has version 2 from block 1, and this node version 4 from block 1" in newcomer.describe_difference()


@pytest.mark.parametrize(
    ("own", "other", "differs"),
    [
        ({"2": 1}, {"4": 1}, True),
        ({}, {"2": 900}, True),
        ({"4": 900}, {"4": 901}, True),
        ({"2": 1, "4": 900}, {"2": 1}, True),
        ({"4": 1}, {str(10**30): 900, "4": 1}, True),
        ({"4": 1}, {"4": 1}, False),
        ({"4": 1}, {"2": 1, "4": 1}, False),
        ({"2": 1}, {"2": 1, "3": 900}, False),
    ],
)
def test_schedules_differ_if_some_block_has_another_runtime(
    own: dict[str, int], other: dict[str, int], differs: bool
) -> None:
    watches = [build_watch(own), build_watch(other)]
    for watch, peer in (watches, watches[::-1]):
        watch.on_schedule("peer", peer.build_schedule())
        assert bool(watch.describe_difference()) == differs


def test_an_upgrade_by_referendum_is_no_difference() -> None:
    watch = build_watch({"2": 1})
    watch.on_schedule("peer", UpgradeSchedule((ScheduledUpgrade(2, 1, True), ScheduledUpgrade(4, 900, False))))
    assert watch.describe_difference() == ""


def test_the_warning_is_repeated_while_the_peer_is_connected(caplog: pytest.LogCaptureFixture) -> None:
    watch = build_watch({"2": 900})
    watch.on_schedule("peer", UpgradeSchedule(()))
    for second in range(5 * int(WARNING_SECONDS)):
        watch.warn(["peer"] if second < 2 * WARNING_SECONDS else [], second)
    assert len(caplog.messages) == 3


@pytest.mark.extended
def test_nodes_on_sockets_compare_their_schedules_and_keep_a_peer_that_refuses(tmp_path: Path) -> None:
    def build_node(name: str, genesis: dict[str, Any], bootnodes: tuple[str, ...] = ()) -> NetworkNode:
        config = NodeConfig(tmp_path / name, genesis, rpc_port=0, index=False)
        return NetworkNode(NetworkConfig(config, listen="/ip4/127.0.0.1/tcp/0", bootnodes=bootnodes))

    async def refuse(peer: str, data: bytes) -> bytes:
        raise RequestRefused("unknown protocol")

    async def run() -> None:
        async with trio.open_nursery() as nursery:
            first = build_node("first", starting_on(2, local_genesis()))
            await nursery.start(first.run)
            second = build_node("second", starting_on(4, local_genesis()), tuple(first.addresses()))
            second.host.serve(f"/{UPGRADES}", refuse)
            await nursery.start(second.run)
            with trio.fail_after(60):
                while not all(node.schedules.describe_difference() and node.peer_count() for node in (first, second)):
                    await trio.sleep(0.05)
            assert "it has version 4 from block 1, and this node version 2" in first.schedules.describe_difference()
            assert "it has version 2 from block 1, and this node version 4" in second.schedules.describe_difference()
            first.stop()
            second.stop()

    trio.run(run)
