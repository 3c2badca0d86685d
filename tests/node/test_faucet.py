"""The faucet: who gets tokens, its limits by account and by address, and the networks on which it refuses to run."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import httpx
import pytest

from solvent.node import faucet as faucet_module
from solvent.node.config import FaucetConfig, NodeConfig
from solvent.node.faucet import PERIOD_SECONDS, Faucet, FaucetError
from solvent.node.keystore import development_signer
from solvent.node.network_service import NetworkNode
from solvent.node.networks import NetworkConfig, local_genesis
from solvent.rpc.errors import FAUCET_REFUSED, UNAVAILABLE
from solvent.rpc.transport.settings import RpcSettings
from solvent.runtime.crypto import to_ss58
from solvent.runtime.genesis import raw_genesis
from solvent.runtime.pallets import balances
from solvent.runtime.parameters import TOKEN
from tests.rpc.view import View, ask
from tests.support.ledger import DevChain
from tests.support.node import running_node

CONFIG = FaucetConfig(development_signer("Alice"), 20 * TOKEN, per_address=2)
HERE, THERE = "192.0.2.1", "192.0.2.2"


def newcomer(number: int) -> bytes:
    return development_signer(f"Newcomer{number}").public


class Host(View):
    """A node's view with a faucet and a clock that the test sets."""

    def __init__(self, folder: Path) -> None:
        self.chain, self.time, self.path = DevChain(folder / "db"), 0.0, folder / "faucet.json"
        super().__init__(self.chain, folder)
        self.restart()

    def restart(self, config: FaucetConfig = CONFIG) -> None:
        self.faucet = Faucet(self, config, self.path)

    def wall_time(self) -> float:
        return self.time


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    host = Host(tmp_path)
    yield host
    host.indexes.close()
    host.chain.database.close()


def refusal(host: Host, account: bytes, address: str) -> str:
    """Ask in vain, and check that nothing was submitted."""
    before = len(host.pool)
    with pytest.raises(FaucetError) as caught:
        host.faucet.give(account, address)
    assert len(host.pool) == before
    return str(caught.value)


def test_several_grants_share_a_block_and_arrive(host: Host) -> None:
    ask(host, "faucet_request", to_ss58(newcomer(0)))
    host.faucet.give(newcomer(1), HERE)
    host.chain.seal()
    assert [balances.free(host.ledger.state(), newcomer(number)) for number in range(2)] == [CONFIG.amount] * 2
    shown = ask(host, "faucet_status")["result"]["faucet"]
    assert (shown["amount"], shown["perAddress"]) == (str(CONFIG.amount), 2)


def test_an_account_is_paid_once_a_day_from_whichever_address(host: Host) -> None:
    host.faucet.give(newcomer(0), HERE)
    host.time = PERIOD_SECONDS - 3660
    assert f"{to_ss58(newcomer(0))} has reached its limit of 1 grant a day; retry in 1 h 1 min" in refusal(
        host, newcomer(0), THERE
    )
    host.time = PERIOD_SECONDS
    assert host.faucet.give(newcomer(0), THERE) in host.pool


def test_an_address_has_a_limit_that_survives_a_restart_and_leaves_others_alone(host: Host) -> None:
    for number in range(2):
        host.faucet.give(newcomer(number), HERE)
    host.restart()
    assert f"{HERE} has reached its limit of 2 grants" in refusal(host, newcomer(2), HERE)
    assert host.faucet.give(newcomer(2), THERE) in host.pool


def test_all_callers_together_have_a_limit(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(faucet_module, "MAX_GRANTS", 1)
    host.faucet.give(newcomer(0), HERE)
    assert "the faucet has reached" in refusal(host, newcomer(1), THERE)


def test_an_empty_faucet_counts_its_pending_transfers_and_uses_up_no_limit(host: Host) -> None:
    host.restart(replace(CONFIG, amount=balances.free(host.ledger.state(), CONFIG.signer.public) // 2))
    host.faucet.give(newcomer(0), HERE)
    assert "empty" in refusal(host, newcomer(1), HERE)
    host.restart()
    assert host.faucet.give(newcomer(1), HERE) in host.pool


def test_a_node_without_peers_gives_nothing(host: Host) -> None:
    host.is_development = False
    assert "no peers" in refusal(host, newcomer(0), HERE)


@pytest.mark.parametrize("text", ["", "{", "7", "[[1, 2]]", '[["x", "a", "b"]]'])
def test_a_damaged_file_of_grants_is_named(host: Host, text: str) -> None:
    host.path.write_text(text)
    with pytest.raises(FaucetError, match=r"faucet\.json is damaged"):
        host.restart()


def test_a_node_without_a_faucet_names_the_node_that_it_joined_through(host: Host) -> None:
    host.faucet, host.faucet_url = None, "http://192.0.2.1:9944"
    assert ask(host, "faucet_status")["result"] == {"faucet": None, "url": host.faucet_url}
    error = ask(host, "faucet_request", to_ss58(newcomer(0)))["error"]
    assert (error["code"], host.faucet_url in error["message"]) == (UNAVAILABLE, True)


@pytest.mark.parametrize("preset", ["mainnet", "canary"])
@pytest.mark.parametrize("is_raw", [False, True])
def test_no_node_starts_with_a_faucet_where_tokens_have_value(tmp_path: Path, preset: str, is_raw: bool) -> None:
    genesis = {**local_genesis(), "id": "testnet", "preset": preset}
    config = NodeConfig(tmp_path, raw_genesis(genesis) if is_raw else genesis, rpc_port=0, faucet=CONFIG)
    with pytest.raises(FaucetError, match=f"has the preset {preset}"):
        NetworkNode(NetworkConfig(config))
    assert not list(tmp_path.iterdir())


@pytest.mark.extended
@pytest.mark.parametrize("is_trusted", [False, True])
def test_only_a_trusted_reverse_proxy_can_name_the_callers_address(tmp_path: Path, is_trusted: bool) -> None:
    settings = RpcSettings(trusted_proxies=(ip_network("127.0.0.1"),) if is_trusted else ())
    with running_node(tmp_path, faucet=replace(CONFIG, per_address=1), rpc=settings) as (_, client):

        def request(number: int, address: str) -> Any:
            body = {"jsonrpc": "2.0", "id": 1, "method": "faucet_request", "params": [to_ss58(newcomer(number))]}
            answer = httpx.post(client.url, json=body, headers={"X-Forwarded-For": address}).json()
            return answer.get("error", {}).get("code")

        assert request(0, "2001:db8::1") is None
        assert request(1, "2001:db8::2") == FAUCET_REFUSED
        assert request(2, HERE) == (None if is_trusted else FAUCET_REFUSED)
