"""The pages on silent workers and absent validators, with a node's answers about chains that have them."""

from __future__ import annotations

import pytest

from solvent.runtime.pallets.workers.leases import LEASE_BLOCKS
from tests.explorer.browser import NO_SOCKET, PHONE, Browser
from tests.explorer.recorded import RecordedNode
from tests.rpc.absences import lose_validator, silence_worker
from tests.rpc.state_node import StateNode
from tests.runtime.market.presence_market import PresenceMarket


@pytest.mark.thorough(except_cases=["replaced"])
@pytest.mark.parametrize(
    ("role", "setup", "words"),
    [
        ("solver", {"solvers": 2}, "replaced in about 5 minutes if another is online"),
        ("verifier", {}, "no other verifier can take over now, and its deadline is in about 3 hours"),
        ("solver", {"solvers": 2, "verdict_blocks": 50_000}, "it has until its deadline, in about 11 hours"),
    ],
    ids=["replaced", "alone", "early deadline"],
)
def test_a_task_says_what_becomes_of_its_silent_worker(
    recorded: RecordedNode, window: Browser, role: str, setup: dict[str, int], words: str
) -> None:
    market = PresenceMarket(**setup)
    silence_worker(market, role)
    recorded.answers["tasks_get"] = StateNode(market).call("tasks_get", f"0x{market.task_id.hex()}")
    window.resize(PHONE)
    window.open("task/0x00")
    window.wait_for("is absent (last seen: block", words)
    assert window.overflow() <= 0
    assert window.errors(NO_SOCKET) == []


@pytest.mark.thorough
def test_on_runtime_7_a_task_shows_its_absent_verifier_and_no_model(recorded: RecordedNode, window: Browser) -> None:
    market = PresenceMarket(runtime=7)
    silence_worker(market, "verifier")
    recorded.answers["tasks_get"] = StateNode(market).call("tasks_get", f"0x{market.task_id.hex()}")
    window.open("task/0x00")
    window.wait_for("is absent (last seen: block", "0 of 1 passed")
    assert window.all("[key='section-Model'], [key='section-Waiting for']") == []
    assert window.errors(NO_SOCKET) == []


@pytest.mark.thorough
def test_the_timeline_tells_silence_from_a_missed_deadline(recorded: RecordedNode, window: Browser) -> None:
    entries = recorded.answers["tasks_timeline"]["items"]
    first, second = (entry for entry in entries if entry["kind"] == "accepted")
    first.update(kind="training_missed", fellSilent=True)
    second.update(kind="training_missed")
    window.open("task/0x00")
    window.wait_for("fell silent while it trained", "posted no proof in time")


@pytest.mark.thorough
def test_the_lists_show_who_has_left(recorded: RecordedNode, window: Browser, monkeypatch: pytest.MonkeyPatch) -> None:
    market = PresenceMarket(solvers=2)
    market.switch_off(market.online[0])
    market.run(LEASE_BLOCKS + 10)
    recorded.answers["workers_list"] = StateNode(market).call("workers_list")
    recorded.answers["explorer_validators"] = StateNode(lose_validator(monkeypatch)).call("explorer_validators")
    window.open("workers")
    window.wait_for("Last seen")
    assert sorted(badge.text for badge in window.all("table .badge")) == ["absent", "active", "active"]
    window.open("validators")
    window.wait_for("Last seen", "Due blocks authored", "100\u202f% of", "Elections skip an absent validator")
    assert [badge.text for badge in window.all("table .badge")] == ["absent"]
    assert window.errors(NO_SOCKET) == []


@pytest.mark.parametrize(
    ("presence", "is_seen", "words"),
    [("active", False, "This chain cannot tell"), ("absent", True, "probably offline"), ("active", True, "for tasks")],
)
def test_a_worker_is_called_eligible_only_if_it_is_known_to_run(
    recorded: RecordedNode, window: Browser, presence: str, is_seen: bool, words: str
) -> None:
    (worker,) = recorded.answers["workers_get"]["roles"]
    worker.update(presence=presence, lastSeen={"block": "0x1", "time": None} if is_seen else None)
    recorded.answers["workers_standing"]["roles"][0]["obstacle"] = None
    window.open(f"worker/{worker['account']}")
    window.wait_for(words)
    assert ("eligible for tasks" in window.text.lower()) == (words == "for tasks")
