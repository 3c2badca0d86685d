"""What a machine remembers of networks, and which genesis a client holds its node to."""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from solvent.client import Client
from solvent.errors import BadArgument, UnknownNetwork
from solvent.node.config import development_genesis
from solvent.node.networks import compute_genesis_hash, local_genesis, six_genesis
from solvent.reads.known_networks import (
    KnownNetwork,
    confirm_network,
    forget_network,
    locate_record,
    recall_networks,
    remember_network,
    reset_network,
)
from solvent.reads.proven import Prover, note_network, require_named_network
from solvent.runtime.genesis import build_genesis
from solvent.runtime.pallets import system

URL = "http://127.0.0.1:9944"
SECOND_URL = "http://127.0.0.1:9945"
NEW = bytes([1]) * 32


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "my data"))


def meet(genesis: bytes, *urls: str) -> Prover:
    """Return the prover of a new process, whose node names this genesis."""
    return Prover(
        Mock(url=",".join(urls), active_url=urls[0], genesis_hash=lambda: genesis, _transport=Mock(join_hash=b""))
    )


def test_one_command_confirms_a_new_genesis_at_all_urls() -> None:
    urls = (URL, SECOND_URL)
    for url in urls:
        remember_network(url, KnownNetwork(bytes(32)))
    program, *files = shlex.split(meet(NEW, *urls).doubt.split("`")[1])
    assert program == "rm"
    for file in files:
        Path(file).unlink()
    assert not meet(NEW, *urls).doubt


@pytest.mark.parametrize("genesis", [local_genesis(), six_genesis()], ids=["local", "testnet"])
def test_a_network_whose_keys_everybody_knows_binds_no_url(
    genesis: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Users try the default Compose network, and then found or join a real one at the same port."""
    trial = compute_genesis_hash(genesis)
    for url in (URL, SECOND_URL):
        meet(trial, url).remember()
    with monkeypatch.context() as patches:
        patches.setenv("SOLVENT_CHECKPOINT", "22" * 32)  # its validators may have secret keys
        assert meet(NEW, URL).doubt
    real = meet(NEW, URL)
    assert not real.doubt
    real.remember()
    assert meet(trial, URL).doubt
    assert meet(trial, SECOND_URL, URL).doubt


def test_a_confirmed_url_stays_bound_and_a_forgotten_one_does_not() -> None:
    known = KnownNetwork(NEW, checkpoint=bytes([2]) * 32)
    remember_network(URL, known)
    confirm_network(URL, NEW)
    assert list(recall_networks([URL]).values()) == [known]
    assert meet(bytes(32), URL).doubt
    forget_network(URL)
    assert not recall_networks([URL])
    assert not meet(bytes(32), URL).doubt


REMOTE = "http://node.invalid:9944"
GENESIS = local_genesis() | {"parameters": {"block": {"slot_milliseconds": 1_234}}}
HASH = compute_genesis_hash(GENESIS)


def is_named(url: str, genesis: dict[str, Any] = GENESIS) -> bool:
    """Return whether a new process takes private tasks from a node that serves this genesis."""
    with Client(url) as client:
        client._genesis_hash = compute_genesis_hash(genesis)
        client.call = lambda method: {"chain_getGenesis": genesis}[method]
        client.read = lambda _: system.parameters(build_genesis(genesis))
        note_network(client)
        try:
            require_named_network(client)
        except UnknownNetwork:
            return False
        return True


@pytest.mark.parametrize("url", [URL, REMOTE])
@pytest.mark.parametrize("how", ["hash", "join URL", "file", "as the node's URL"])
def test_a_genesis_is_named_once_and_never_by_seeing_it(
    url: str, how: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert not is_named(url)
    assert not is_named(url), "it has been seen before"
    join_url = f"{url}/#/join/0x{HASH.hex()}"
    (tmp_path / "genesis.json").write_text(json.dumps(GENESIS))
    values = {"hash": f"0x{HASH.hex()}", "join URL": join_url, "file": f"@{tmp_path / 'genesis.json'}"}
    with monkeypatch.context() as patches:
        patches.setenv("SOLVENT_GENESIS", values.get(how, url))  # a plain URL names nothing
        given = url if how in values else join_url
        assert not is_named(given, development_genesis())
        assert is_named(given)
    assert is_named(url)


@pytest.mark.parametrize("genesis", [development_genesis(), local_genesis()], ids=["development", "local"])
def test_a_chain_for_trials_needs_a_name_only_on_another_machine(genesis: dict[str, Any]) -> None:
    assert is_named(URL, genesis)
    assert not is_named(REMOTE, genesis)


def test_a_network_that_release_0_7_0_knew_stays_known() -> None:
    locate_record(REMOTE).parent.mkdir(parents=True)
    locate_record(REMOTE).write_text(json.dumps({"genesis": HASH.hex(), "trusted": "", "checkpoint": ""}))
    assert is_named(REMOTE)


def test_joining_without_a_hash_names_nothing_and_unnames_nothing() -> None:
    reset_network(URL, HASH, is_named=False)
    assert not is_named(URL)
    reset_network(URL, HASH, is_named=True)
    reset_network(URL, HASH, is_named=False)
    assert is_named(URL)


def test_a_damaged_name_is_an_error(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with pytest.raises(BadArgument, match="cut off"):
        Client(f"{URL}/#/join/0x12")
    with pytest.raises(BadArgument, match="different networks"):
        Client([f"{URL}/#/join/0x{HASH.hex()}", f"{SECOND_URL}/#/join/0x{NEW.hex()}"])
    monkeypatch.setenv("SOLVENT_GENESIS", f"@{tmp_path / 'missing.json'}")
    with pytest.raises(BadArgument, match="must name a genesis file"):
        is_named(URL)


def test_workers_and_nodes_need_no_home(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.delenv("XDG_DATA_HOME", raising=False)
    monkeypatch.setattr(Path, "home", Mock(side_effect=RuntimeError("Could not determine home directory.")))
    remember_network(URL, KnownNetwork(bytes(32)))
    assert "set SOLVENT_GENESIS" in caplog.text
    assert recall_networks([URL]) == {}
    forget_network(URL)
    reset_network(URL, NEW, is_named=True)
    confirm_network(URL, NEW)


def test_a_late_answer_does_not_change_a_clients_genesis(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node could hold one thread's request back, and name a development chain once its genesis was accepted."""
    version = {"specVersion": system.SPEC_VERSION}

    def answer_late(_: object) -> list[Any]:
        monkeypatch.setattr(client, "batch", lambda _: ["0x" + "11" * 32, version])
        client.genesis_hash()  # as another thread would
        return ["0x" + "22" * 32, version]

    with Client(URL) as client:
        monkeypatch.setattr(client, "batch", answer_late)
        assert client.genesis_hash() == b"\x11" * 32
