"""The benchmarks of whole networks: what they plan and what they conclude, without a network."""

from __future__ import annotations

import json
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import pytest
from click.testing import CliRunner

from solvent.bench.network import cluster_docker, recovery, referendum, throughput
from solvent.bench.network.cluster import NODES, VALIDATORS, ChainView, ClusterError
from solvent.bench.network.recovery import Fault, Observer, Recovery
from solvent.bench.network.throughput import (
    SLOT_SECONDS,
    FinalizedTransfers,
    Load,
    Measured,
    Usage,
    block_capacity,
    count_final,
    make_accounts,
    sign_all,
    verify_batch,
)
from solvent.bench.report import silent
from solvent.cli.bench import command
from solvent.runtime.block import Call, Inherent, Slot, decode_extrinsic
from solvent.runtime.codec import encode, replace
from solvent.runtime.parameters import TOKEN

GENESIS = bytes(32)


class ScriptedCluster:
    """Nodes that say what a test wrote down, look after look; the last answer stays."""

    kind, can_disconnect, poll_seconds = "script", True, 0.0

    def __init__(self, views: dict[str, list[ChainView | None]]) -> None:
        self.views = views
        self.done: list[tuple[str, str]] = []

    def poll(self, node: str, heights: Sequence[int]) -> ChainView | None:
        script = self.views[node]
        return script.pop(0) if len(script) > 1 else script[0]

    def note(self, what: str, node: str) -> None:
        self.done.append((what, node))

    def stop(self, node: str) -> None:
        self.note("stop", node)

    def kill(self, node: str) -> None:
        self.note("kill", node)

    def start(self, node: str) -> None:
        self.note("start", node)

    def pause(self, node: str) -> None:
        self.note("pause", node)

    def resume(self, node: str) -> None:
        self.note("resume", node)

    def disconnect(self, node: str) -> None:
        self.note("disconnect", node)

    def reconnect(self, node: str) -> None:
        self.note("reconnect", node)


def observe(views: dict[str, list[ChainView | None]]) -> Observer:
    return Observer(ScriptedCluster(views), ThreadPoolExecutor(1))


@pytest.mark.parametrize(
    ("kind", "hurt", "healed"),
    [
        ("stop", "stop", "start"),
        ("restart", "stop", "start"),
        ("kill", "kill", "start"),
        ("pause", "pause", "resume"),
        ("disconnect", "disconnect", "reconnect"),
    ],
)
def test_every_fault_is_healed_by_its_opposite(kind: str, hurt: str, healed: str) -> None:
    cluster = ScriptedCluster({})
    fault = Fault(kind, ("validator-1", "validator-2"), 0.0)
    recovery.inject_fault(cluster, fault)
    recovery.heal(cluster, fault)
    assert cluster.done == [(act, node) for act in (hurt, healed) for node in fault.nodes]


def test_recovery_means_that_the_slowest_node_is_past_what_the_fastest_had() -> None:
    slow: list[ChainView | None] = [ChainView(3, {}), None, ChainView(5, {}), ChainView(6, {})]
    observer = observe({node: slow if node == "rpc" else [ChainView(5, {}), ChainView(6, {})] for node in NODES})
    assert None not in observer.until_advanced()
    assert slow == [ChainView(6, {})]
    assert not observer.contradictions


def test_the_nodes_need_not_answer_the_same_poll() -> None:
    before = ChainView(5, {})
    after = ChainView(6, {})
    observer = observe({node: [before, None, after] if node == "rpc" else [before, after, None] for node in NODES})
    assert None not in observer.until_advanced()


def test_a_finalized_block_that_another_node_lacks_counts_as_lost() -> None:
    first = observe({node: [ChainView(7, {7: "aa"})] for node in NODES})
    first.poll()
    first.remember()
    first.cluster = ScriptedCluster({node: [ChainView(9, {7: "bb" if node == "rpc" else "aa"})] for node in NODES})
    first.poll()
    assert first.contradictions == {("rpc", 7)}


def test_a_finalized_height_that_falls_counts_as_lost() -> None:
    observer = observe({node: [ChainView(7, {}), ChainView(6 if node == "rpc" else 8, {})] for node in NODES})
    observer.poll()
    observer.poll()
    assert observer.contradictions == {("rpc", 6)}


def test_without_a_network_of_its_own_no_node_is_disconnected() -> None:
    for quick in (True, False):
        assert {fault.kind for fault in recovery.list_faults(quick, True)} >= {"kill", "pause", "disconnect"}
        assert "disconnect" not in {fault.kind for fault in recovery.list_faults(quick, False)}


def test_a_missing_recovery_has_no_measurement() -> None:
    outcomes = [Recovery(Fault("kill", ("rpc",), 5.0), 1.0, 2.0, 0), Recovery(Fault("kill", NODES, 5.0), 1.5, None, 1)]
    report = recovery._report("script", outcomes, ())
    assert report.figures["worst_recovery_seconds"] is None
    assert report.figures["finalized_lost"] == 1
    assert report.tables[0].rows[1] == ("kill", "all nodes", "5", "1.5", "> 120", "1")


@pytest.mark.parametrize(("seconds", "lost", "exit_code"), [(30.0, 0, 0), (None, 0, 1), (2.0, 1, 1)])
def test_the_command_prints_its_report_and_fails_without_recovery_or_with_a_loss(
    seconds: float | None, lost: int, exit_code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    report = recovery._report("script", [Recovery(Fault("kill", NODES, 5.0), 1.0, seconds, lost)], ())
    monkeypatch.setattr(recovery, "run", lambda *_, **__: report)
    result = CliRunner().invoke(command, ["recovery", "--json"])
    assert result.exit_code == exit_code
    assert json.loads(result.stdout)["figures"] == report.figures


def measured(final: int, slots: int, largest: int, generator_seconds: float) -> Measured:
    idle, busy = Usage(10.0, dict.fromkeys(NODES, 0.5), {}), Usage(20.0, dict.fromkeys(NODES, 3.0), {})
    return Measured(
        100,
        1_000,
        200,
        15_000.0,
        idle,
        Load(generator_seconds, 1.0, 0, (1,)),
        FinalizedTransfers(final, slots, largest, final * (slots - 2) // slots if slots else 0),
        busy,
    )


def test_the_bottleneck_of_a_network_is_named() -> None:
    full = block_capacity(200)
    assert measured(1_000, 5, 200, 10.0).bottleneck.startswith("none")
    assert "weight limit" in measured(900, 5, full, 10.0).bottleneck
    assert "CPU time" in measured(900, 5, 200, 20.0).bottleneck
    assert measured(1_000, 5, 200, 10.0).per_second == 100
    assert measured(0, 0, 0, 10.0).per_second == 0


def test_the_throughput_table_has_only_measurements() -> None:
    usage = Usage(10.0, dict.fromkeys(NODES, 0.5), dict.fromkeys(NODES, 100))
    load = Load(10.0, 1.0, 0, (1,))
    report = throughput._report(
        Measured(100, 1_000, 200, 15_000.0, usage, load, FinalizedTransfers(1_000, 5, 200, 600), usage)
    )
    assert report.tables[0].columns == ("", ">measured")
    assert {len(row) for row in report.tables[0].rows} == {2}


def test_a_transfer_costs_what_a_node_spent_above_idling() -> None:
    assert measured(1_000, 5, 200, 10.0).cost("rpc") == pytest.approx(2_000)


def test_growth_counts_from_a_third_of_the_time() -> None:
    assert Load(90.0, 1.0, 0, (1,), (50.0, 100.0, 103.0)).growth == 3.0
    assert Load(5.0, 1.0, 0, (1,), (50.0,)).growth is None
    assert Load(5.0, 1.0, 0, (1, 1, 2, 1)).lag_shares == {1: 75.0, 2: 25.0}


def test_blocks_have_room_for_six_hundred_transfers_a_second() -> None:
    assert block_capacity(200) / SLOT_SECONDS >= 600


def test_presigned_transfers_verify_and_count_each_accounts_nonces() -> None:
    accounts = make_accounts(3)
    transfers = sign_all(accounts, 7, GENESIS)
    assert list(verify_batch(GENESIS, transfers)) == [True] * 7
    extrinsics = [decode_extrinsic(transfer) for transfer in transfers]
    nonces = [[one.nonce for one in extrinsics if one.signer == account.public] for account in accounts]
    assert nonces == [[0, 1, 2], [0, 1], [0, 1]]


class ScriptedVoting(referendum.Voting):
    """Nodes on which a vote ends twenty questions after somebody cast it."""

    def __init__(self, forks: bool = False) -> None:
        self.block, self.votes, self.forks = 0, dict[int, int](), forks

    def run_command(self, *words: str) -> str:
        if words[:2] == ("gov", "vote"):
            self.votes[int(words[2])] = self.block
        return json.dumps({"account": "newcomer"})

    def is_over(self, number: int) -> bool:
        return number in self.votes and self.block >= self.votes[number] + 20

    def call(self, node: str, method: str, *parameters: Any) -> Any:
        self.block += 1
        authors = [{"author": name, "finalized": True, "number": hex(self.block)} for name in VALIDATORS]
        return {
            "chain_getFinalizedHead": "0x",
            "chain_getHeader": {"number": hex(self.block)},
            "chain_getBlockHash": node if self.forks else "0x",
            "governance_treasury": {"account": "treasury"},
            "governance_referendum": {"status": "enacted" if self.is_over(1) else "voting"} if self.block > 9 else None,
            "explorer_account": {"free": str(referendum.AMOUNT * TOKEN * self.is_over(0))},
            "system_rules": {"upgrades": []},
            "explorer_validators": {"validators": VALIDATORS},
            "explorer_blocks": {"items": authors},
        }[method]


@pytest.mark.extended
def test_votes_are_reported_from_the_proposals_to_blocks_under_the_new_runtime(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_docker, "sleep", lambda seconds: None)
    report = referendum.vote(ScriptedVoting(), silent)
    messages = [what for _, what in report.figures["seen"]]
    assert messages[-3] == "all 5 nodes report that //Newcomer has 50 SOLV"
    assert messages[-2] == "all nodes have enacted the upgrade"
    with pytest.raises(ClusterError, match="disagree on block"):
        referendum.vote(ScriptedVoting(forks=True), silent)


def test_only_transfers_count_as_final() -> None:
    transfers = sign_all(make_accounts(2), 2, GENESIS)
    inherent = encode(Inherent(Call("timestamp", "set", b"")))
    remark = encode(replace(decode_extrinsic(transfers[0]), call=Call("system", "remark", b"")))
    body = [f"0x{item.hex()}" for item in (inherent, inherent, remark, *transfers)]
    client = mock.Mock()
    client.finalized_number.return_value = 1
    client.block_hash.return_value = GENESIS
    client.call.return_value = {"block": {"extrinsics": body}}
    client.header.return_value.digest = (Slot(7, bytes(32)),)
    assert count_final(client, start=0, wanted=2) == FinalizedTransfers(count=2, slots=1, largest=2, between=0)
