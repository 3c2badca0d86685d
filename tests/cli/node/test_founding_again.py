"""Whoever starts a node has chosen its genesis, so private tasks work at once at the URLs of that node."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from solvent.cli.node import testnet
from solvent.cli.node.testnet import Member, arguments_of, write_network
from solvent.cli.ports import reserve_port
from solvent.cli.processes import ChildProcesses
from solvent.client import Client
from solvent.reads.known_networks import KnownNetwork, recall_networks, remember_network
from solvent.reads.proven import require_named_network

OLD = KnownNetwork(bytes(32))


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))


@pytest.mark.extended
@pytest.mark.thorough
def test_a_node_confirms_its_genesis_at_the_address_where_it_listens(tmp_path: Path) -> None:
    ports = [(reserve_port(), reserve_port()) for _ in range(2)]
    members = write_network(tmp_path / "net", ports, hosts=["127.0.0.2"] * 2)  # it stands for an address in a LAN
    full = members[-1]
    urls = (full.url, f"http://localhost:{full.rpc_port}")
    for url in urls:
        remember_network(url, OLD)
    with ChildProcesses(tmp_path / "logs") as children:
        child = children.start(full.name, *arguments_of(tmp_path / "net", full, members))
        child.wait_for_url()
        for url in urls:
            with Client(url) as client:
                require_named_network(client)


def test_a_founder_confirms_its_genesis_at_its_public_address(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    new = KnownNetwork(bytes([1]) * 32)
    resumed = KnownNetwork(new.genesis, checkpoint=bytes([2]) * 32)
    members = [
        Member(name, 30333 + number, 9944 + number, "Peer", host="node.example.org", interface="0.0.0.0")
        for number, name in enumerate(("rpc", "resumed", "unseen"))
    ]
    founded_again, same, _ = urls = [member.public_url for member in members]
    elsewhere = "http://other.example.org:9944"
    for url, network in ((founded_again, OLD), (same, resumed), (elsewhere, OLD)):
        remember_network(url, network)

    client = Mock(call=lambda _: "Peer", genesis_hash=lambda: new.genesis)
    monkeypatch.setattr(testnet, "Client", Mock(return_value=client))
    monkeypatch.setattr(testnet, "ChildProcesses", MagicMock())
    monkeypatch.setattr(testnet, "outlive_log_reader", Mock())
    monkeypatch.setattr(testnet, "_welcome", Mock(side_effect=KeyboardInterrupt))
    testnet.run_network(tmp_path, members, workers=False)
    assert list(recall_networks([*urls, elsewhere]).values()) == [new, resumed, new, OLD]
