"""``solvent faucet``, ``invite`` and ``setup``, against a development chain and a joined network."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.cli.families import solvent
from solvent.cli.suri import read_secret
from solvent.node.config import FAUCET_AMOUNT, FaucetConfig
from solvent.node.keystore import development_signer
from solvent.runtime.crypto import from_ss58, public_key, to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import balances, session, staking, system
from tests.support.network import free_ports, running_network
from tests.support.node import running_node

FAUCET = FaucetConfig(development_signer("Ferdie"))
NEWCOMER = to_ss58(development_signer("Newcomer").public)


def run(url: str, *arguments: object) -> Any:
    done = CliRunner().invoke(solvent, [*map(str, arguments), "--url", url, "--json"], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return json.loads(done.stdout)


@pytest.mark.extended
def test_the_faucet_pays_once_and_then_says_when_to_retry(tmp_path: Path) -> None:
    with running_node(tmp_path, faucet=FAUCET) as (_, client):
        assert run(client.url, "faucet", NEWCOMER)["amount"] == str(FAUCET_AMOUNT)
        with pytest.raises(SolventError, match="retry in 24 h"):
            run(client.url, "faucet", NEWCOMER)
        assert client.read(balances.ACCOUNTS, from_ss58(NEWCOMER)).free == FAUCET_AMOUNT


@pytest.mark.extended
def test_without_a_faucet_setup_keeps_the_key_and_names_the_account_to_fund(tmp_path: Path) -> None:
    with running_node(tmp_path / "node", seal_seconds=0.1) as (_, client), pytest.raises(SolventError) as caught:
        run(client.url, "setup", "account", tmp_path / "me.key")
    assert "no faucet" in str(caught.value)
    assert to_ss58(public_key(read_secret(f"@{tmp_path / 'me.key'}"))) in str(caught.value)


@pytest.mark.story
def test_a_node_joins_a_sealed_network_by_url_and_becomes_a_candidate(tmp_path: Path, sealed_only: None) -> None:
    with running_network(tmp_path, 1) as network:
        invited, [port] = run(network.full.url, "invite"), free_ports(1)
        assert invited["hasKnownKeys"]
        (tmp_path / "password").write_text("secret\n")
        node = network.family.start(
            "newcomer", "node", "--join", invited["url"], "--base-path", str(tmp_path / "newcomer"), "--validator",
            "--password-file", str(tmp_path / "password"), "--listen-addr", "/ip4/127.0.0.1/tcp/0",
            "--rpc-port", str(port), "--no-prometheus",
        )  # fmt: skip
        url, client = f"http://127.0.0.1:{port}", network.full
        account = from_ss58(run(url, "setup", "validator", tmp_path / "validator.key")["account"])
        network.until(lambda: account in client.read(staking.CANDIDATES), "the candidacy reaches the founder")
        assert client.read(system.RUNTIME_VERSION) == int(
            *json.loads((tmp_path / "genesis.json").read_text())["upgrades"]
        )
        key, nonce = client.read(session.KEYS, account).key, client.call("system_accountNextIndex", to_ss58(account))
        run(url, "setup", "validator", tmp_path / "validator.key")
        assert client.read(session.KEYS, account).key == key
        assert client.call("system_accountNextIndex", to_ss58(account)) == nonce == 3
        assert "publicly known keys" in node.tail(100)
        assert len(json.loads((tmp_path / "newcomer" / "genesis.json").read_text())["bootnodes"]) == 1
