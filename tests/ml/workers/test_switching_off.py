"""An absent worker loses nothing before the deadline that its owner is told, and no more than the amount."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime

import pytest

from solvent.ml.workers.outage.switching_off import Outlook, build_outlook
from solvent.runtime.pallets import disputes, system, timestamp, workers
from tests.rpc.absences import draw_worker
from tests.runtime.market.market import SOLVERS, SUBMITTER
from tests.runtime.market.presence_market import PresenceMarket
from tests.support.chain import account

RUNTIMES = pytest.mark.parametrize("runtime", [7, system.RULES_VERSION])
DAY = 86_400


def look(market: PresenceMarket, name: str) -> Outlook:
    return build_outlook(market.state, account(name), timestamp.NOW.get(market.state) / 1000)


def train_for_long(market: PresenceMarket) -> str:
    solver = market.start_training()
    market.run(4_000)
    return solver


def prove(market: PresenceMarket) -> str:
    solver = market.start_training()
    market.prove()
    return solver


STAGES: dict[str, tuple[Callable[[PresenceMarket], str], str]] = {
    "drawn solver": (lambda market: draw_worker(market, "solver"), "accept it"),
    "new training": (PresenceMarket.start_training, "resume the training before it is replaced"),
    "long training": (train_for_long, "resume the training before it is replaced"),
    "drawn verifier": (lambda market: draw_worker(market, "verifier"), "accept the audit"),
    "audit": (PresenceMarket.start_audit, "resume the audit before it is replaced"),
}


def assert_first_loss_at_deadline(market: PresenceMarket, name: str) -> None:
    outlook = look(market, name)
    market.switch_off(name)
    assert not market.run(outlook.obligations[0].deadline - market.clock - 1, lambda: market.worker(name).slashed)
    assert market.run(5, lambda: market.worker(name).slashed)
    assert market.worker(name).slashed <= outlook.at_stake


@RUNTIMES
@pytest.mark.parametrize("stage", STAGES)
def test_an_absent_worker_is_fined_at_the_deadline_that_it_was_told(stage: str, runtime: int) -> None:
    market = PresenceMarket(solvers=2, verifiers=2, runtime=runtime)
    reach, duty = STAGES[stage]
    name = reach(market)
    assert look(market, name).obligations[0].duty == duty
    assert_first_loss_at_deadline(market, name)
    assert look(market, name).is_safe


def test_on_runtime_7_a_proof_is_at_stake_within_minutes() -> None:
    market = PresenceMarket(runtime=7)
    solver = prove(market)
    before = look(market, solver)
    (defence,) = before.obligations
    assert defence.stake == workers.locked(market.state, account(solver), market.task_id)
    assert before.find_time(defence) < before.now + 3_600
    market.submit(SUBMITTER, disputes.DemandState(market.task_id, 1, b""))
    demand = next(one for one in look(market, solver).obligations if one.duty == "deliver the demanded checkpoint 1")
    assert defence.deadline <= demand.deadline <= defence.deadline + 5


def test_an_idle_worker_is_safe_once_its_ask_is_paused() -> None:
    market, solver = PresenceMarket(), SOLVERS[0]
    answer, ask = look(market, solver).describe()
    assert "safe to switch off once no ask is open" in answer
    assert ask.startswith("The solver's ask is open")
    market.submit(solver, workers.SetAsk(workers.SOLVER, 1, 0))
    outlook = look(market, solver)
    assert outlook.document() == {
        "safe": True,
        "stale": False,
        "openAsks": [],
        "atStake": "0",
        "backBy": None,
        "obligations": [],
        "text": ["It is safe to switch off this account's workers: no job, dispute or bet is open."],
    }
    behind = replace(outlook, now=outlook.now + 3_600)
    assert not behind.is_safe
    assert next(behind.describe()).startswith("Cannot tell")


def test_the_date_allows_for_a_clock_that_catches_up() -> None:
    market = PresenceMarket()
    outlook = look(market, draw_worker(market, "solver"))
    (acceptance,) = outlook.obligations
    level = replace(outlook, block=acceptance.deadline - 300, clock=acceptance.deadline - 300, slot_seconds=2.0)
    assert datetime.fromisoformat(level.document()["backBy"]).timestamp() == int(level.now + 600)
    assert "(in 10 minutes), or this account's workers can lose up to " in next(level.describe())
    assert replace(level, block=level.block + 1_000).count_blocks(acceptance) == 150
    assert next(replace(level, slot_seconds=None).describe()).startswith("The machine must be back within 300 blocks")


def test_a_training_with_progress_may_pause_for_a_day() -> None:
    market = PresenceMarket()
    outlook = look(market, train_for_long(market))
    (resuming,) = outlook.obligations
    assert outlook.find_time(resuming) == pytest.approx(outlook.now + DAY, abs=600)


def test_a_solver_has_a_week_to_defend_its_proof() -> None:
    market = PresenceMarket()
    outlook = look(market, prove(market))
    (defence,) = outlook.obligations
    assert outlook.find_time(defence) == pytest.approx(outlook.now + 7 * DAY, abs=600)
