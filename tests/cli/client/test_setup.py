"""``solvent faucet``, ``invite`` and ``setup``, against a development chain and a joined network."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner

from solvent.cli.client import setup
from solvent.cli.processes import ANY_RPC_PORT
from solvent.cli.root import solvent
from solvent.cli.suri import read_secret
from solvent.errors import InsufficientBalance
from solvent.node.config import FAUCET_AMOUNT, FaucetConfig, development_genesis
from solvent.node.keystore import development_signer
from solvent.proxies import find_worker_key, list_proxies
from solvent.runtime.codec import replace
from solvent.runtime.crypto import from_ss58, public_key, to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import balances, proofs, session, staking, system, workers
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.versions import newest_version
from tests.scenarios.real_nodes import wait
from tests.support.network import running_network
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


@pytest.mark.extended
def test_a_worker_gets_a_capped_proxy_and_a_new_one_after_it_is_revoked(tmp_path: Path) -> None:
    owner, out = tmp_path / "owner.key", tmp_path / "worker.key"
    genesis = development_genesis() | {"upgrades": {str(newest_version()): 1}}
    with running_node(tmp_path / "node", genesis=genesis, faucet=FAUCET, seal_seconds=0.1) as (_, client):

        def set_up() -> bytes:
            run(client.url, "setup", "worker", "solver", owner, "--out", out)
            return public_key(read_secret(f"@{out}"))

        run(client.url, "setup", "account", owner)
        out.write_text(owner.read_text())  # as it was left before the runtime had proxies
        first, account = set_up(), public_key(read_secret(f"@{owner}"))
        assert [(one.key, one.cap) for one in list_proxies(client, account)] == [(first, 2000 * TOKEN)]
        assert set_up() == first != account
        risk = run(client.url, "setup", "worker", "solver", owner, "--out", out, "--bond", 2500)["risk"]
        assert (risk["total"], risk["capped"]) == (str(2000 * TOKEN), True), "the proxy keeps its cap"
        run(client.url, "proxy", "remove", to_ss58(first), "--from", f"@{owner}")
        assert set_up() == find_worker_key(client, account) != first


@pytest.mark.extended
def test_a_small_grant_lowers_a_default_bond_but_not_a_named_one(tmp_path: Path) -> None:
    genesis = development_genesis() | {"upgrades": {str(newest_version()): 1}}
    faucet = FaucetConfig(FAUCET.signer, amount=2000 * TOKEN)  # as on a node of release 0.7.0
    with running_node(tmp_path / "node", genesis=genesis, faucet=faucet, seal_seconds=0.1) as (_, client):
        set_up = ("setup", "worker", "verifier", "--out", tmp_path / "worker.key")
        with pytest.raises(InsufficientBalance, match="the bond needs 10,000 SOLV"):
            run(client.url, *set_up, tmp_path / "named.key", "--bond", 10_000)
        for _ in range(2):
            assert run(client.url, *set_up, tmp_path / "owner.key")["risk"]["total"] == str(1000 * TOKEN)


@pytest.mark.parametrize(
    ("changes", "is_warned"),
    [
        ({"status": "drawn"}, False),
        ({"status": "accepted"}, True),
        ({"status": "opened"}, True),
        ({"status": "sealed"}, True),
        ({"status": "called"}, True),
        ({"status": "passed"}, True),
        ({"status": "passed", "proven": True}, False),
        ({"status": "replaced"}, False),
        ({"status": "opened", "verifier": b"another account"}, False),
    ],
    ids=str,
)
def test_a_new_proxy_warns_of_audits_that_need_the_old_key(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    changes: dict[str, Any],
    is_warned: bool,
) -> None:
    secret_key, audited, profiled = (bytes([number]) * 32 for number in (1, 2, 3))
    account = public_key(secret_key)
    audit = replace(proofs.Audit.drawn(account, required=(), deadline=9), **changes)
    state = [
        ((system.RUNTIME_VERSION,), newest_version()),
        ((workers.WORKERS, (account, workers.VERIFIER)), SimpleNamespace(jobs=(profiled, audited))),
        ((proofs.AUDITS, audited), SimpleNamespace(audits=(audit,))),
    ]
    client = MagicMock(read=lambda *asked: next((value for key, value in state if key == asked), None))
    for name in ("_wait_until_synced", "send_and_wait"):
        monkeypatch.setattr(setup, name, MagicMock())

    setup.AccountSetup(client, secret_key).write_worker_key(tmp_path / "worker.key", TOKEN)

    assert ("cannot finish 1 open audit " in capsys.readouterr().err) == is_warned


@pytest.mark.extended
def test_adding_a_revoked_proxy_from_its_file_warns(tmp_path: Path) -> None:
    out = tmp_path / "worker.key"
    genesis = development_genesis() | {"upgrades": {str(newest_version()): 1}}
    with running_node(tmp_path / "node", genesis=genesis, seal_seconds=0.1) as (_, client):

        def add(cap: str) -> str:
            options = ["--from", "//Alice", "--kind", "worker", "--cap", cap, "--out", str(out), "--url", client.url]
            done = CliRunner().invoke(solvent, ["proxy", "add", *options, "--json"])
            assert done.exit_code == 0, done.output
            return " ".join(done.stderr.split())

        assert "revoked" not in add("10")
        assert "revoked" not in add("20")
        key = to_ss58(public_key(read_secret(f"@{out}")))
        run(client.url, "proxy", "remove", key, "--from", "//Alice")
        warning = add("10")
        assert "revoked" in warning
        assert f"solvent proxy remove {key}" in warning


@pytest.mark.extended
def test_a_worker_is_set_up_for_an_existing_account_with_from(tmp_path: Path) -> None:
    out = tmp_path / "worker.key"
    genesis = development_genesis() | {"upgrades": {str(newest_version()): 1}}
    with running_node(tmp_path / "node", genesis=genesis, faucet=FAUCET, seal_seconds=0.1) as (_, client):
        assert run(client.url, "setup", "worker", "solver", "--from", "//Newcomer", "--out", out)["account"] == NEWCOMER
        assert find_worker_key(client, from_ss58(NEWCOMER)) == public_key(read_secret(f"@{out}"))
        refusals = [
            (("validator",), "either the file KEY or --from"),
            (("validator", tmp_path / "new.key", "--from", "//Newcomer"), "either the file KEY or --from"),
            (("validator", "--from", f"@{out}"), "a proxy cannot set up its account"),
            (("worker", "solver", "--from", f"@{out}", "--out", out), "--out must be another file"),
        ]
        for arguments, message in refusals:
            assert message in CliRunner().invoke(solvent, ["setup", *map(str, arguments), "--url", client.url]).output
    assert not (tmp_path / "new.key").exists()


@pytest.mark.extended
def test_without_proxies_no_worker_key_is_written(tmp_path: Path, sealed_only: None) -> None:
    owner, out = tmp_path / "owner.key", tmp_path / "worker.key"
    genesis = development_genesis() | {"upgrades": {"2": 1, "4": 10**6}}
    with running_node(tmp_path / "node", genesis=genesis, faucet=FAUCET, seal_seconds=0.1) as (_, client):
        wait(lambda: client.head().number > 0)
        done = CliRunner().invoke(
            solvent, ["setup", "worker", "solver", str(owner), "--out", str(out), "--url", client.url]
        )
    assert "need runtime version 4" in done.output + str(done.exception)
    assert not out.exists()


@pytest.mark.story
def test_a_node_joins_a_sealed_network_by_url_and_becomes_a_candidate(tmp_path: Path, sealed_only: None) -> None:
    with running_network(tmp_path, 1) as network:
        invited = run(network.full.url, "invite")
        assert invited["hasKnownKeys"]
        (tmp_path / "password").write_text("secret\n")
        chain_options = ("--join", invited["url"], "--base-path", str(tmp_path / "newcomer"))
        validator_options = ("--validator", "--password-file", str(tmp_path / "password"))
        port_options = ("--listen-addr", "/ip4/127.0.0.1/tcp/0", *ANY_RPC_PORT)
        node = network.processes.start("newcomer", "node", *chain_options, *validator_options, *port_options)
        url = node.wait_for_url()
        client = network.full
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
