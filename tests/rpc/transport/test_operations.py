"""What an operator relies on: health that means it, metrics, unsafe methods kept in, dry runs that leave no trace."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest

from solvent.chain.sync.block_sync import SyncState
from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.node.service import Node
from solvent.rpc.transport.health import check_health
from solvent.rpc.transport.settings import RpcLimits, RpcSettings
from solvent.runtime.codec import decode, encode
from solvent.runtime.crypto import derive_seed, public_key, to_ss58
from solvent.runtime.pallets import balances, system
from tests.rpc.view import View
from tests.support.ledger import DevChain
from tests.support.node import running_node

ALICE, BOB = derive_seed("//Alice"), derive_seed("//Bob")
ROOT = Path(__file__).resolve().parents[3]
Running = tuple[Node, Client]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Running]:
    with running_node(tmp_path_factory.mktemp("node"), metrics_port=0) as running:
        yield running


def scrape(node: Node) -> str:
    answer = httpx.get(f"http://127.0.0.1:{node.metrics_port}/metrics")
    assert answer.status_code == 200
    assert answer.headers["content-type"].startswith("text/plain")
    return answer.text


def test_metrics_report_heights_and_calls(running: Running) -> None:
    node, client = running
    client.submit_and_wait(ALICE, "system", system.Remark(b"x"))
    with pytest.raises(RpcFailed):
        client.call("nothing_of_the_kind")
    client.call("explorer_statistics")
    text = scrape(node)
    height = re.search(r'^solvent_block_height\{status="best"\} ([\d.e+]+)$', text, re.MULTILINE)
    assert height is not None
    assert float(height.group(1)) >= 1
    assert re.search(r'^solvent_rpc_calls_total\{is_error="true",method="unknown"\} 1.0$', text, re.MULTILINE)
    assert re.search(r"^solvent_chain_extrinsics_total 1.0$", text, re.MULTILINE)
    assert 'solvent_relay_searches_total{outcome="refused"} 0.0' in text
    families = re.findall(r"^# TYPE (\S+)", text, re.MULTILINE)
    assert len(families) == len(set(families)), "Prometheus refuses a page that has a family twice"
    assert "solvent_process_start_time_seconds" in families


def test_counters_never_fall_when_another_fork_takes_over(running: Running, monkeypatch: pytest.MonkeyPatch) -> None:
    node, _ = running
    assert node.indexes is not None
    counted = {"paid": 500}
    monkeypatch.setattr(node.indexes, "counter", lambda name: counted.get(name, 0))
    for paid in (500, 300, 700):
        counted["paid"] = paid
        assert f"solvent_chain_paid_total {max(paid, 500)}.0" in scrape(node)


def test_every_panel_of_the_dashboard_shows_a_metric_that_exists(running: Running) -> None:
    board = json.loads((ROOT / "deploy" / "grafana-dashboard.json").read_text(encoding="utf-8"))
    known = set(re.findall(r"^# TYPE (\S+)", scrape(running[0]), re.MULTILINE))
    voting = {"solvent_finality_grandpa_round"}
    for panel in board["panels"]:
        queries = " ".join(target["expr"] for target in panel["targets"])
        shown = set(re.findall(r"solvent_\w+", queries))
        assert shown, panel["title"]
        assert shown <= known | voting, panel["title"]


def test_a_metrics_port_in_use_does_not_keep_a_node_from_running(running: Running, tmp_path: Path) -> None:
    with running_node(tmp_path, metrics_port=running[0].metrics_port) as (_, client):
        assert client.call("system_name") == "solvent"


def test_health_reports_a_healthy_node_and_why_one_is_stale(running: Running, tmp_path: Path) -> None:
    answer = httpx.get(f"{running[1].url}/health")
    assert (answer.status_code, answer.json()["problems"]) == (200, [])
    with DevChain(tmp_path / "db") as chain:
        view: Any = View(chain, tmp_path)
        chain.seal()
        view.wall_time = lambda: chain.time / 1000 + 500
        assert "500 seconds old" in check_health(view)["problems"][0]
        view.wall_time = lambda: chain.time / 1000 + 1
        assert check_health(view)["status"] == "ok"
        view.is_syncing = lambda: True
        assert check_health(view)["status"] == "unhealthy"
        view.indexes.close()


@pytest.mark.parametrize(("is_advancing", "status"), [(True, 200), (False, 503)])
def test_a_container_is_healthy_while_its_sync_advances(
    running: Running, monkeypatch: pytest.MonkeyPatch, is_advancing: bool, status: int
) -> None:
    node, client = running
    monkeypatch.setattr(node, "is_syncing", lambda: True)
    monkeypatch.setattr(node, "sync_state", lambda: SyncState(0, 1, 99, True, None, 0, is_advancing=is_advancing))
    assert httpx.get(f"{client.url}/health").status_code == 503
    answer = httpx.get(f"{client.url}/health?syncing=ok")
    assert (answer.status_code, answer.json()["problems"]) == (status, ["the node is syncing"])


def test_unsafe_methods_are_for_the_operator(tmp_path: Path) -> None:
    with running_node(tmp_path, rpc=RpcSettings(allows_unsafe=False)) as (_, client):
        with pytest.raises(RpcFailed, match="unsafe") as caught:
            client.call("system_peers")
        assert caught.value.code == -32601


def test_the_operator_sees_peers_keys_and_the_pool(running: Running) -> None:
    node, client = running
    assert client.call("system_peers") == []
    assert client.call("author_hasKey", "0x" + node.config.author.public.hex())
    assert not client.call("author_hasKey", "0x" + public_key(BOB).hex())
    assert client.call("author_hasSessionKeys", "0x" + node.config.author.public.hex())
    for params in ((), (to_ss58(public_key(BOB)),)):
        method = "author_rotateKeysWithOwner" if params else "author_rotateKeys"
        with pytest.raises(RpcFailed, match="not a validator"):
            client.call(method, *params)
    assert client.call("system_nodeRoles") == ["Authority"]
    assert client.call("system_syncState")["highestBlock"] >= client.call("system_syncState")["startingBlock"]
    assert client.call("author_removeExtrinsic", ["0x" + "00" * 32]) == []


def test_a_dry_run_predicts_the_blocks_result_and_changes_nothing(running: Running) -> None:
    _, client = running
    if client.head().number == 0:
        client.submit_and_wait(ALICE, "system", system.Remark(b"first"))
    good = client._signer.sign(ALICE, "balances", balances.Transfer(public_key(BOB), 777), 0)
    tried = client.call("system_dryRun", "0x" + good.raw.hex())
    assert tried["ok"]
    assert any(event["name"] == "Transferred" and event["fields"]["amount"] == "777" for event in tried["events"])
    before = client.read(balances.ACCOUNTS, public_key(BOB))
    outcome = client.submit_and_wait(ALICE, "balances", balances.Transfer(public_key(BOB), 777))
    assert client.read(balances.ACCOUNTS, public_key(BOB)).free == before.free + 777
    assert outcome.fee == pytest.approx(int(tried["fee"]), rel=0.01)  # blocks in between may move the multiplier
    poor = client._signer.sign(BOB, "balances", balances.Transfer(public_key(ALICE), 10**17), 0)
    assert client.call("system_dryRun", "0x" + poor.raw.hex())["error"]["code"] == "InsufficientBalance"
    with pytest.raises(RpcFailed) as caught:
        client.call("system_dryRun", "0x" + good.raw.hex())
    assert caught.value.code == 1010


def test_runtime_functions_answer_with_encoded_values(running: Running) -> None:
    _, client = running
    nonce = client.call("state_call", "AccountNonceApi_account_nonce", "0x" + encode(public_key(ALICE)).hex())
    assert decode(bytes.fromhex(nonce[2:]), int) == client.call("system_accountNextIndex", to_ss58(public_key(ALICE)))
    with pytest.raises(RpcFailed, match="Core_version"):
        client.call("state_call", "nothing", "0x")
    with pytest.raises(RpcFailed, match="data"):
        client.call("state_call", "AccountNonceApi_account_nonce", "0x00")


def test_a_single_author_chain_has_no_finality_votes(running: Running) -> None:
    with pytest.raises(RpcFailed, match="no finality votes"):
        running[1].call("grandpa_roundState")
    assert running[1].call("grandpa_proveFinality", 0) is None


def test_a_rate_limit_refuses_excess_calls_but_not_health_checks(tmp_path: Path) -> None:
    with (
        running_node(tmp_path, rpc=RpcSettings(RpcLimits(rate=5))) as (_, patient),
        Client(patient.url, rate_patience=0) as client,
    ):
        for _ in range(5):
            client.call("system_name")
        with pytest.raises(RpcFailed, match="Rate limit") as caught:
            client.call("system_name")
        assert caught.value.code == -32999
        assert httpx.get(f"{client.url}/health").status_code == 200
