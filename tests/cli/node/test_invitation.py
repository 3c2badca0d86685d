"""Join URLs, the fetched and pinned genesis, boot nodes in genesis files, and networks with fresh keys."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.cli.chains import pin_genesis
from solvent.cli.node import invitation, testnet
from solvent.cli.node.invitation import Invitation, JoinFailed, load_invited, parse_invitation
from solvent.cli.node.testnet import arguments_of, read_network
from solvent.cli.node.workers import worker_arguments
from solvent.cli.root import solvent
from solvent.cli.suri import read_secret
from solvent.errors import NodeUnreachable
from solvent.node.config import DEVELOPMENT_BALANCE, FAUCET_AMOUNT, NodeConfig, development_genesis
from solvent.node.networks import (
    NetworkConfig,
    compute_genesis_hash,
    describe_known_keys,
    local_genesis,
    read_bootnodes,
    six_genesis,
    starting_on,
)
from solvent.p2p.addresses import parse_address, parse_public_address
from solvent.rpc.methods.chain import get_genesis
from solvent.rpc.transport.origins import Origins
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.genesis import GenesisError, parse_genesis, raw_genesis

URL = "http://192.0.2.1:9944"
OWN, OTHER = "/ip4/0.0.0.0/tcp/30333/p2p/First", "/dns/boot.example.org/tcp/30334/p2p/Second"
HASH = compute_genesis_hash(local_genesis())
INVITED = Invitation(URL, HASH)


class StubNode:
    """What the node at any URL answers, or the error that it raises. Mutable."""

    def __init__(self) -> None:
        self.answer: Any = {**starting_on(2, local_genesis()), "bootnodes": [OWN, OTHER]}

    def call(self, method: str) -> Any:
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer

    @contextmanager
    def connect(self, url: str, **_: float) -> Iterator[StubNode]:
        yield self


@pytest.fixture
def founder(monkeypatch: pytest.MonkeyPatch) -> StubNode:
    founder = StubNode()
    monkeypatch.setattr(invitation, "Client", founder.connect)
    return founder


@pytest.mark.parametrize("url", [URL, "https://example.org/rpc", "http://[2001:db8::1]:9944"])
def test_a_join_url_is_read_back(url: str) -> None:
    assert parse_invitation(f" {Invitation(url, HASH)}\n") == Invitation(url, HASH)
    assert parse_invitation(url + "/") == Invitation(url)


def test_a_join_url_may_have_a_byte_order_mark_and_a_websocket_scheme() -> None:
    assert parse_invitation("\ufeff" + str(INVITED).replace("http", "ws")) == INVITED


@pytest.mark.parametrize(
    "text",
    ["", "192.0.2.1:9944", "file:///genesis", "http://a:b", "http://me:secret@host", str(INVITED)[:-1], URL + "#"],
)
def test_a_malformed_or_truncated_join_url_is_refused(text: str) -> None:
    with pytest.raises(JoinFailed):
        parse_invitation(text)


def test_a_mutated_join_url_is_refused_or_names_a_plain_folder() -> None:
    draw = random.Random(1)
    for _ in range(3000):
        text = list(str(INVITED))
        for _ in range(draw.randint(1, 3)):
            text[draw.randrange(32)] = draw.choice(["", "[", "]", ":", "/", "#", "@", "..", "\0", "é", "%", "99999"])
        with suppress(JoinFailed):
            found = parse_invitation("".join(text))
            assert parse_invitation(str(found)) == found
            assert found.folder_name.replace("-", "_").isidentifier()


@pytest.mark.parametrize(
    ("host", "where"), [("192.0.2.1", "ip4/192.0.2.1"), ("[::1]", "ip6/::1"), ("a.example", "dns/a.example")]
)
def test_a_node_on_all_interfaces_is_dialled_at_the_urls_host(founder: StubNode, host: str, where: str) -> None:
    genesis = load_invited(Invitation(f"http://{host}:9944", HASH), None)
    assert genesis["bootnodes"] == [f"/{where}/tcp/30333/p2p/First", OTHER]
    assert genesis["upgrades"] == {"2": 1}
    assert str(parse_public_address(f"{host}:30333")) == f"/{where}/tcp/30333"


def test_what_warp_sync_would_trust_is_not_taken_from_the_node(founder: StubNode) -> None:
    founder.answer |= {"launched": 1, "checkpoint": "0x" + "11" * 32}
    assert not {"launched", "checkpoint"} & load_invited(INVITED, None).keys()


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        (six_genesis(), "not the one in the join URL"),
        ({**local_genesis(), "parameters": {"fees": {"base": 1}}}, "not the one in the join URL"),
        ({**local_genesis(), "bootnodes": ["nowhere"]}, r"bootnodes\[0\]"),
        ([], "invalid genesis"),
    ],
)
def test_another_or_no_genesis_is_refused(founder: StubNode, tmp_path: Path, answer: Any, words: str) -> None:
    founder.answer = answer
    with pytest.raises(JoinFailed, match=words):
        load_invited(INVITED, tmp_path)
    assert not list(tmp_path.iterdir())


def test_a_dead_join_url_is_not_answered_with_a_development_chain(founder: StubNode) -> None:
    founder.answer = NodeUnreachable("no node answers (refused); check the URL, or start a node with `solvent dev`")
    with pytest.raises(NodeUnreachable, match=r"\(refused\); check the URL, and .* RPC port is open$"):
        load_invited(INVITED, None)


def test_a_development_chain_cannot_be_joined(founder: StubNode) -> None:
    founder.answer = development_genesis()
    with pytest.raises(JoinFailed, match="development chain"):
        load_invited(Invitation(URL), None)


def test_a_pinned_genesis_holds_whatever_the_node_says_later(
    founder: StubNode, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    pinned = load_invited(Invitation(URL), tmp_path)
    assert f"0x{HASH.hex()} is trusted on first use" in capsys.readouterr().err
    pin_genesis(pinned, tmp_path)
    founder.answer |= {"bootnodes": [OTHER], "upgrades": {"2": 500}}
    assert load_invited(INVITED, tmp_path) == {**pinned, "bootnodes": [OTHER]}
    assert "plans the runtime upgrades {'2': 500}" in capsys.readouterr().err
    for founder.answer in (six_genesis(), NodeUnreachable("no node answers")):
        assert load_invited(Invitation(URL), tmp_path) == pinned
        assert "using the pinned genesis" in capsys.readouterr().err
    with pytest.raises(JoinFailed, match="belongs to another network"):
        load_invited(Invitation(URL, bytes(32)), tmp_path)


def test_boot_nodes_leave_the_genesis_hash_and_released_light_clients_alone(tmp_path: Path) -> None:
    listed = parse_genesis(json.dumps({**local_genesis(), "bootnodes": [OTHER]}))
    for genesis in (listed, raw_genesis(listed)):
        assert compute_genesis_hash(genesis) == HASH
        assert NetworkConfig(NodeConfig(tmp_path, genesis), bootnodes=(OWN,)).all_bootnodes == (OTHER, OWN)
    assert get_genesis(SimpleNamespace(genesis=listed)) == local_genesis()  # type: ignore[arg-type]


@pytest.mark.parametrize("wrong", [[7], [None], ["/ip4/192.0.2.1/tcp/30333"], [OTHER] * 65])
def test_a_wrong_boot_node_names_its_field(wrong: list[Any]) -> None:
    with pytest.raises(GenesisError, match="bootnodes"):
        read_bootnodes({"bootnodes": wrong})


def test_known_keys_are_found_in_balances_and_among_validators() -> None:
    assert "//Alice and sign as its validators" in describe_known_keys(raw_genesis(local_genesis()))


def write_testnet(folder: Path, *options: str) -> tuple[dict[str, Any], str]:
    done = CliRunner().invoke(solvent, ["testnet", "1", "--out", str(folder), *options])
    assert done.exit_code == 0, done.output
    return parse_genesis((folder / "genesis.json").read_bytes()), done.stderr


@pytest.mark.extended
def test_a_network_with_known_keys_warns_only_when_it_is_published(tmp_path: Path) -> None:
    genesis, warned = write_testnet(tmp_path / "local")
    assert (warned, "bootnodes" in genesis) == ("", False)
    assert "publicly known keys" in write_testnet(tmp_path / "public", "--host", "192.0.2.1")[1]
    assert [member.port for member in read_network(tmp_path / "public")] == [30334, 30333]


@pytest.mark.extended
def test_a_network_with_fresh_keys_funds_its_own_faucet_and_workers(tmp_path: Path) -> None:
    genesis, warned = write_testnet(tmp_path, "--fresh-keys", "--host", "192.0.2.1", "--host", "192.0.2.2")
    assert (warned, describe_known_keys(genesis)) == ("", "")
    validator, full = members = read_network(tmp_path)
    assert genesis["bootnodes"] == [f"/ip4/192.0.2.1/tcp/30333/p2p/{validator.peer}"]
    node, worker = arguments_of(tmp_path, full, members), worker_arguments(tmp_path, "solver", full.url)
    secrets = node[node.index("--faucet") + 1], worker[worker.index("--from") + 1]
    faucet, solver = (int(genesis["balances"][to_ss58(public_key(read_secret(one)))]) for one in secrets)
    assert 180 * FAUCET_AMOUNT < faucet < int(genesis["authorities"][0]["stake"]) // 3
    assert solver == DEVELOPMENT_BALANCE
    assert {path.stat().st_mode & 0o777 for path in (tmp_path / "accounts").iterdir()} == {0o600}


@pytest.mark.parametrize(
    ("host", "interfaces", "public", "url"),
    [
        ("192.0.2.1", {"0.0.0.0"}, "/ip4/192.0.2.1", "http://192.0.2.1:9944"),
        ("[2001:DB8::1]", {"::"}, "/ip6/2001:db8::1", "http://[2001:db8::1]:9944"),
        ("Node.Example.org", {"0.0.0.0", "::"}, "/dns/node.example.org", "http://node.example.org:9944"),
    ],
)
@pytest.mark.extended
@pytest.mark.thorough(except_cases=["192.0.2.1-interfaces0-/ip4/192.0.2.1-http://192.0.2.1:9944"])
def test_a_founder_announces_an_address_that_it_does_not_own(
    tmp_path: Path, host: str, interfaces: set[str], public: str, url: str
) -> None:
    genesis, _ = write_testnet(tmp_path, "--host", host)
    validator, full = members = read_network(tmp_path)
    assert genesis["bootnodes"] == [f"{public}/tcp/30334/p2p/{validator.peer}"]
    assert (full.public_url, full.url) == (url, "http://127.0.0.1:9944")
    options = dict(pairwise(arguments_of(tmp_path, full, members)))
    assert parse_address(options["--listen-addr"]).host in interfaces
    assert options["--public-addr"] == f"{public}/tcp/30333"
    assert options["--bootnodes"] == f"/ip4/127.0.0.1/tcp/30334/p2p/{validator.peer}"
    assert Origins(tuple(options.get("--rpc-cors", "").split())).allows(url, url.removeprefix("http://"))


@pytest.mark.extended
@pytest.mark.thorough
def test_a_resumed_network_moves_to_the_given_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def resume(*options: str) -> str:
        done = CliRunner().invoke(solvent, ["testnet", "--out", str(tmp_path), "--run", *options])
        assert done.exit_code == 0, done.output
        assert started.pop() == read_network(tmp_path)
        return done.output

    started: list[list[testnet.Member]] = []
    monkeypatch.setattr(testnet, "run_network", lambda folder, members, workers: started.append(members))
    with monkeypatch.context() as earlier:  # release 0.6.1 listened at any host, and then could not start
        earlier.setattr(testnet, "choose_interface", lambda host: "")
        first, _ = write_testnet(tmp_path, "--fresh-keys", "--host", "192.0.2.1")
    assert "changes" not in resume("--host", "192.0.2.1")
    assert {member.interface for member in read_network(tmp_path)} == {"0.0.0.0"}

    assert "changes from 192.0.2.1 to 192.0.2.9" in resume("--host", "192.0.2.9")
    assert "--host is ignored" in resume("--host", "192.0.2.1", "--host", "192.0.2.2")
    assert "--host" not in resume()
    validator, full = read_network(tmp_path)
    assert full.public_url == "http://192.0.2.9:9944"
    genesis = parse_genesis((tmp_path / "genesis.json").read_bytes())
    assert genesis == {**first, "bootnodes": [f"/ip4/192.0.2.9/tcp/30334/p2p/{validator.peer}"]}


@pytest.mark.parametrize("host", ["http://example.org", "example.org:9944", "192.0.2", "fe80::1%eth0", ""])
def test_a_host_is_an_address_or_a_name(tmp_path: Path, host: str) -> None:
    done = CliRunner().invoke(solvent, ["testnet", "1", "--out", str(tmp_path), "--host", host])
    assert "is not an IP address or a DNS name" in done.stderr


@pytest.mark.parametrize("option", ["--port=70000", "--rpc-port=0", "--prometheus-port=65535"])
def test_a_network_is_not_written_with_ports_that_its_nodes_cannot_use(tmp_path: Path, option: str) -> None:
    done = CliRunner().invoke(solvent, ["testnet", "1", "--out", str(tmp_path), option])
    assert "is not from 1 to 65534" in done.stderr
    assert not list(tmp_path.iterdir())
