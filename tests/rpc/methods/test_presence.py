"""What a node says of silent workers and absent validators is what its chain then does."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from solvent.rpc.transport.connections import ConnectionLimiter
from solvent.rpc.transport.metrics import NodeCollector
from solvent.rpc.transport.settings import RpcLimits
from solvent.rpc.views import blocks
from solvent.rpc.views import presence as presence_views
from solvent.rpc.views.silences import list_silences
from solvent.rpc.views.timeline import is_for_silence
from solvent.runtime.codec import replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import system, tasks, timestamp, workers
from solvent.runtime.pallets.workers.leases import LEASE_BLOCKS
from tests.rpc.absences import ABSENTEE, NOTICED, draw_worker, lose_validator, silence_worker
from tests.rpc.state_node import StateNode
from tests.rpc.view import View
from tests.runtime.market.presence_market import LONG_TASK, PRICE, PresenceMarket
from tests.runtime.pallets.staking.lottery_network import name as validator_name
from tests.support.chain import account
from tests.support.validators import FIRST_SLOT, Authorities

ROLES = pytest.mark.parametrize("role", ["solver", "verifier"])


def ask_silences(market: PresenceMarket) -> Any:
    return StateNode(market).call("tasks_silences", f"0x{market.task_id.hex()}")


def ask_worker(market: PresenceMarket, name: str) -> Any:
    (worker,) = StateNode(market).call("workers_get", to_ss58(account(name)))["roles"]
    return worker


def list_marked_events(market: PresenceMarket) -> list[str]:
    events = system.EVENTS.get(market.state)
    return [event.name for position, event in enumerate(events) if is_for_silence(events, position)]


def scrape(chain: Any, folder: Path, monkeypatch: pytest.MonkeyPatch) -> dict[tuple[str, ...], float]:
    with Authorities(folder / "db") as network:
        view = View(network, folder)
        monkeypatch.setattr(view.ledger, "state", lambda: chain.state)
        metrics = list(NodeCollector(view, ConnectionLimiter(RpcLimits())).collect())
        view.indexes.close()
    return {(sample.name, *sample.labels.values()): sample.value for metric in metrics for sample in metric.samples}


@ROLES
def test_a_replacement_comes_when_it_was_announced(role: str) -> None:
    market = PresenceMarket(solvers=2, verifiers=2)
    name = silence_worker(market, role)
    (silence,) = ask_silences(market)
    assert (silence["account"], silence["role"], silence["outlook"]) == (to_ss58(account(name)), role, "replacement")
    assert StateNode(market).call("tasks_get", f"0x{market.task_id.hex()}")["silences"] == [silence]

    market.run(silence["secondsLeft"] // 2 - 1)
    assert not market.worker(name).faults
    assert market.run(2, lambda: market.worker(name).faults)
    assert ask_silences(market) == []
    assert list_marked_events(market) == ["TrainingMissed" if role == "solver" else "VerifierReplaced"]


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["lone verifier"])
@pytest.mark.parametrize(
    ("role", "setup", "outlook"),
    [
        ("solver", {}, "no_other"),
        ("verifier", {}, "no_other"),
        ("solver", {"solvers": 2, "verdict_blocks": 50_000}, "deadline"),
    ],
    ids=["lone solver", "lone verifier", "early deadline"],
)
def test_a_worker_that_will_not_be_replaced_is_shown_with_its_deadline(
    role: str, setup: dict[str, int], outlook: str
) -> None:
    market = PresenceMarket(**setup)
    name = silence_worker(market, role)
    (silence,) = ask_silences(market)
    assert silence["outlook"] == outlook
    assert market.run(30_000, lambda: market.worker(name).faults)
    assert 0 <= market.clock - int(silence["until"]) <= 1
    assert list_marked_events(market) == []


@pytest.mark.parametrize("runtime", [7, system.RULES_VERSION])
@pytest.mark.parametrize("solvers", [1, 2])
def test_a_solver_with_progress_loses_its_task_when_its_runtime_says(runtime: int, solvers: int) -> None:
    market = PresenceMarket(solvers, runtime=runtime, day=1_500, spec=replace(LONG_TASK, training_blocks=3_000))
    name = market.start_training()
    market.run(600)
    market.switch_off(name)
    market.run(NOTICED)
    (silence,) = ask_silences(market)
    assert market.run(5_000, lambda: market.worker(name).faults)
    assert 0 <= market.clock - int(silence["until"]) <= 1


@pytest.mark.extended(except_cases=["older worker"])
@pytest.mark.parametrize("runtime", [system.RULES_VERSION, 6], ids=["older worker", "sealed runtime"])
def test_a_worker_that_never_renews_is_not_called_silent(runtime: int) -> None:
    market = PresenceMarket(solvers=2, version=6, runtime=runtime)
    worker = ask_worker(market, silence_worker(market))
    assert ask_silences(market) == []
    assert worker["presence"] == "active"
    assert (worker["lastSeen"] is None) == (runtime == 6)


@ROLES
def test_a_drawn_worker_that_is_offline_has_until_its_deadline_to_accept(role: str) -> None:
    market = PresenceMarket(solvers=2, verifiers=2)
    name = draw_worker(market, role)
    assert ask_silences(market) == []
    market.switch_off(name)
    market.run(NOTICED)
    (silence,) = ask_silences(market)
    assert (silence["account"], silence["role"], silence["outlook"]) == (to_ss58(account(name)), role, "deadline")
    assert silence["since"] == ask_worker(market, name)["lastSeen"]
    assert market.run(1_000, lambda: not market.worker(name).jobs)
    assert 0 <= market.clock - int(silence["until"]) <= 1
    assert ask_silences(market) == []


def test_silence_counts_from_the_last_heartbeat() -> None:
    market = PresenceMarket()
    solver = market.start_training()
    market.run(30)
    market.submit(solver, tasks.Heartbeat(market.task_id, 1, 0))
    heartbeat_block = market.number
    market.switch_off(solver)
    market.run(NOTICED)
    assert ask_silences(market)[0]["since"]["block"] == hex(heartbeat_block)


def test_silence_counts_from_the_acceptance_if_the_last_renewal_is_older() -> None:
    market = PresenceMarket()
    silence_worker(market)
    assert int(ask_silences(market)[0]["since"]["block"], 16) == market.clock - NOTICED


def test_the_time_left_follows_the_rate_of_the_latest_blocks(tmp_path: Path) -> None:
    market = PresenceMarket(solvers=2)
    silence_worker(market)
    with Authorities(tmp_path / "db") as network:
        for slot in (FIRST_SLOT, FIRST_SLOT + 1, FIRST_SLOT + 6):  # three slots a block
            network.grow(1, slot)
        slot_milliseconds = system.parameters(network.ledger.state()).block.slot_milliseconds
        (silence,) = list_silences(network.ledger, market.state, market.task_id)
    blocks_left = int(silence["until"]) - market.clock
    assert silence["secondsLeft"] == blocks_left * 3 * slot_milliseconds // 1000
    assert silence["secondsLeft"] != ask_silences(market)[0]["secondsLeft"]


def test_a_sighting_has_the_time_of_its_block(tmp_path: Path) -> None:
    with Authorities(tmp_path / "db") as network:
        network.grow(3)
        ledger = network.ledger
        assert presence_views.render_sighting(ledger, ledger.state(), 2) == blocks.moment(ledger, 2)


def test_a_replacement_is_withdrawn_before_its_time_if_the_other_worker_is_offline_too() -> None:
    market = PresenceMarket(solvers=2)
    silence_worker(market)
    market.switch_off(*market.online)
    (announced,) = ask_silences(market)
    assert announced["outlook"] == "replacement"
    market.run(int(announced["until"]) - market.clock - 1)
    assert ask_silences(market)[0]["outlook"] == "no_other"


def test_an_unknown_task_has_no_silences() -> None:
    assert ask_silences(PresenceMarket()) == []


def test_a_worker_is_listed_as_absent_and_active_on_its_return(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    market = PresenceMarket(solvers=2)
    name = market.online[0]
    last_block = market.number
    market.switch_off(name)
    market.run(LEASE_BLOCKS - 100)
    worker = ask_worker(market, name)
    assert (worker["presence"], worker["overdue"]) == ("absent", True)

    market.run(200)
    worker = ask_worker(market, name)
    assert (worker["presence"], worker["lastSeen"]["block"]) == ("absent", hex(last_block))
    assert "is absent" in StateNode(market).call("workers_standing", worker["account"])["roles"][0]["obstacle"]
    metrics = scrape(market, tmp_path, monkeypatch)
    counts = [metrics["solvent_workers_by_presence", "solver", word] for word in ("active", "absent")]
    assert counts == [1, 1]

    market.submit(name, workers.SetAsk("solver", PRICE, 1))
    worker = ask_worker(market, name)
    assert worker["presence"] == "active"
    assert worker["lastSeen"]["block"] == hex(market.number)
    market.submit(name, workers.SetAsk("solver", PRICE, 0))
    assert ask_worker(market, name)["presence"] == "absent"


def test_a_large_roster_is_counted_in_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(presence_views, "CENSUS_READS", 2)
    state = PresenceMarket(verifiers=3).state
    census = presence_views.WorkerCensus("verifier")
    assert census.count(state) == {"active": 2, "unknown": 1}
    assert census.count(state) == {"active": 3}


def test_validators_are_listed_with_their_presence(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    network = lose_validator(monkeypatch)
    answer = StateNode(network).call("explorer_validators")
    (absentee,) = answer["waiting"]
    assert (absentee["account"], absentee["absent"]) == (to_ss58(account(validator_name(ABSENTEE))), True)
    assert 0 < absentee["dueBlocks"]["authored"] < absentee["dueBlocks"]["due"]
    best_block = {"block": hex(network.number), "time": timestamp.NOW.get(network.state)}
    assert best_block in [member["lastSeen"] for member in answer["validators"]]

    metrics = scrape(network, tmp_path, monkeypatch)
    assert metrics["solvent_validators_absent",] == 1
    assert ("solvent_validator_due_blocks", absentee["account"]) not in metrics
    for member in answer["validators"]:
        assert not member["absent"]
        assert metrics["solvent_validator_last_seen_seconds", member["account"]] == member["lastSeen"]["time"] / 1000
        assert metrics["solvent_validator_due_blocks_authored", member["account"]] == member["dueBlocks"]["due"] > 0
