"""What those who follow a task read when its worker falls silent."""

from __future__ import annotations

import io
from datetime import date, datetime, time
from typing import Any, cast

import pytest

from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.ml.submitter import events
from solvent.ml.submitter.events import Display, TaskProgress
from solvent.ml.submitter.tasks.silences import Silence
from solvent.ml.submitter.tasks.snapshots import SILENCE_BLOCKS, Snapshot, Watcher
from solvent.ml.submitter.train_call.training_bar import TrainingBar
from solvent.text.times import show_moment
from tests.rpc.absences import NOTICED, draw_worker, silence_worker
from tests.rpc.state_node import StateNode
from tests.runtime.market.presence_market import PresenceMarket


def poll(watcher: Watcher, market: PresenceMarket) -> Snapshot:
    snapshot = watcher.poll([market.task_id])[market.task_id]
    assert snapshot is not None
    return snapshot


@pytest.mark.parametrize(("role", "minutes", "stage"), [("solver", 5, "training"), ("verifier", 15, "audit replaying")])
def test_a_silence_is_announced_once_and_shown_until_the_worker_returns(role: str, minutes: int, stage: str) -> None:
    market = PresenceMarket(solvers=2, verifiers=2)
    name = silence_worker(market, role)
    node = StateNode(market)
    watcher = Watcher(cast(Client, node))
    snapshot = poll(watcher, market)
    assert str(snapshot).startswith(f"{role} absent (last seen: block ")
    assert str(snapshot).endswith(f"; replaced in about {minutes} minutes if another is online")

    (notice,) = watcher.advise(market.task_id, snapshot)
    output = io.StringIO()
    bar = TrainingBar("model", [1], output)
    bar(notice)
    assert snapshot.stage in output.getvalue()
    assert snapshot.stage in str(TaskProgress("model", "", snapshot))

    market.run(1)
    assert list(watcher.advise(market.task_id, poll(watcher, market))) == []
    assert node.called == ["tasks_silences"]

    market.online.append(name)
    market.run(SILENCE_BLOCKS)
    returned = poll(watcher, market)
    assert returned.stage == stage
    assert list(watcher.advise(market.task_id, returned)) == []


@pytest.mark.parametrize(
    ("role", "stage"), [("solver", "waiting for another solver"), ("verifier", "waiting for another verifier")]
)
def test_a_log_says_once_that_a_silent_worker_lost_its_job(role: str, stage: str) -> None:
    market = PresenceMarket(solvers=2, verifiers=2)
    name = silence_worker(market, role)
    watcher = Watcher(cast(Client, StateNode(market)))
    assert list(watcher.advise(market.task_id, poll(watcher, market)))
    assert market.run(1_000, lambda: market.worker(name).faults)

    (notice,) = watcher.advise(market.task_id, poll(watcher, market))
    output = io.StringIO()
    TrainingBar("model", [1], output)(notice)
    assert f"the absent {role} lost its job (now: {stage})." in output.getvalue()
    assert list(watcher.advise(market.task_id, poll(watcher, market))) == []


def test_a_log_repeats_a_silence_only_when_its_text_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(events, "QUIET_SECONDS", 0.0)
    market = PresenceMarket()
    silence_worker(market)
    watcher = Watcher(cast(Client, StateNode(market)))
    output = io.StringIO()
    display = Display(output)
    for blocks in (0, SILENCE_BLOCKS, 1_800):
        market.run(blocks)
        display.show("model", poll(watcher, market))
    first, second = output.getvalue().splitlines()
    assert first.endswith("about 11 hours")
    assert second.endswith("about 10 hours")


@pytest.mark.parametrize("role", ["solver", "verifier"])
def test_a_worker_that_is_silent_before_it_accepts_is_shown(role: str) -> None:
    market = PresenceMarket()
    market.switch_off(draw_worker(market, role))
    market.run(NOTICED)
    stage = poll(Watcher(cast(Client, StateNode(market))), market).stage
    assert stage.startswith(f"{role} absent (last seen: block ")
    assert "it has until its deadline" in stage


def test_a_node_that_refuses_to_list_silences_is_still_followed() -> None:
    class BusyNode(StateNode):
        def call(self, method: str, *params: Any) -> Any:
            raise RpcFailed(-32999, "rate limit exceeded")

    market = PresenceMarket(solvers=2)
    silence_worker(market)
    assert poll(Watcher(cast(Client, BusyNode(market))), market).stage == "training"


@pytest.mark.parametrize(
    ("outlook", "seconds", "words"),
    [
        ("replacement", 40, "replaced in about a minute if another is online"),
        ("replacement", 0, "replaced at the chain's next check if another is online"),
        ("no_other", 40_000, "no other solver can take over now, and its deadline is in about 11 hours"),
        ("deadline", 300_000, "it has until its deadline, in about 3.4 days"),
    ],
)
def test_only_a_replacement_is_called_one(outlook: str, seconds: int, words: str) -> None:
    assert (
        str(Silence("", "solver", 1_200, None, outlook, seconds)) == f"solver absent (last seen: block 1,200); {words}"
    )


def test_a_time_is_local_and_has_its_date_unless_that_is_today() -> None:
    def show(day: date) -> str:
        return show_moment(1, 1000 * int(datetime.combine(day, time(16, 2)).timestamp()))

    assert show(date(2020, 5, 17)) == "2020-05-17 16:02"
    today = date.today()
    assert show(today) == "16:02" or date.today() != today  # midnight may pass meanwhile
