"""Whistleblowers that join and leave by what they expect to earn."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from solvent.ml.workers.expected_reward import PRIOR_PROOFS, History, Record, Records, estimate_income, read_records
from solvent.runtime.codec import replace
from solvent.runtime.pallets.tasks import replayed_gas
from solvent.runtime.pallets.tasks.storage import Payment
from solvent.runtime.state import Map
from tests.runtime.market.market import Market as TaskMarket
from tests.scenarios.market import SHORT_CLOCKS, DirectChain, Market
from tests.scenarios.tiny import tiny_task, tolerant_task
from tests.support.chain import account

EXPENSIVE = 7
"""A price for a unit of gas at which checking pays where one proof in twelve is false, and not where one in twenty is:
half of the reward is a hundred times the gas of the replay."""


def test_the_estimate_is_chance_times_reward_against_the_cost_of_the_replay(tmp_path: Path) -> None:
    market = Market(tmp_path)
    task = market.task(market.submit(tiny_task()))
    income = estimate_income(task, (0, 2), Record(stood=10, refuted=2), 7, 5)
    assert income.chance == 3 / (12 + PRIOR_PROOFS)
    assert income.reward == task.estimate.solver_lock // 4
    assert income.cost == 7 * replayed_gas(task.spec, task.estimate, (0, 2))
    assert income.pays == (income.chance * income.reward + 5 > income.cost)


def test_expected_income_falls_with_each_valid_proof_and_rises_with_each_false_one() -> None:
    chances = [Record(stood, 0).chance for stood in (0, 10, 100, 1000)]
    assert chances == sorted(chances, reverse=True)
    assert Record(1000, 1).chance > Record(1000, 0).chance


@pytest.mark.extended
def test_in_a_tolerant_task_the_income_follows_the_verifiers_stake_and_record(tmp_path: Path) -> None:
    market = Market(tmp_path, DirectChain(SHORT_CLOCKS))
    market.verifier("//Verifier1", "false-fit")
    market.whistleblower("//Whistle")
    name = market.submit(tolerant_task("bf16", 100_000_000))
    market.run(lambda: bool(market.slashes(name)))
    task = market.task(name)

    assert read_records([task]) == Records(), "the verifier had no move to make, and silence rewards nobody"
    reward = Payment(account=account("//Whistle"), role="whistleblower", amount=1)
    records = read_records([replace(task, payments=(*task.payments, reward))])

    assert records == Records(solvers=Record(0, 0), verifiers=Record(0, 1))
    assert records.of(task) == records.verifiers
    assert records.of(market.task(market.submit(tiny_task()))) == records.solvers
    income = estimate_income(task, (0, 1, 1), records.of(task), 7, 5)
    assert income.reward == task.estimate.verifier_lock // 4
    assert income.cost == 7 * (
        replayed_gas(task.spec, task.estimate, (0, 1)) + replayed_gas(task.spec, task.estimate, (1,))
    )


@pytest.mark.extended
@pytest.mark.thorough
def test_a_whistleblower_stops_if_nobody_cheats_and_resumes_after_a_fraud(tmp_path: Path) -> None:
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    whistle = market.whistleblower("//Whistle", extra_segments=0, price=EXPENSIVE)
    first = market.submit(tiny_task(1))
    market.run_until(first, "settled")
    logged = [(event, fields) for event, fields in whistle.session.log.recent if event in ("joined", "left")]
    assert [event for event, _ in logged] == ["left"]
    assert logged[0][1]["expected"] < logged[0][1]["cost"]  # type: ignore[operator]
    assert "recheck" not in whistle.session.log.names()

    market.leave("//Solver1")
    market.solver("//Mallory", "corrupt")
    second = market.submit(tiny_task(2))
    market.run(lambda: bool(market.task(second).slashes))
    third = market.submit(tiny_task(3))
    market.verifier("//Verifier2")
    market.solver("//Solver2")
    market.run_until(third, "settled")
    events = [event for event in whistle.session.log.names() if event in ("joined", "left", "recheck")]
    assert events[:3] == ["left", "joined", "recheck"]


def test_a_whistleblower_reads_every_task_once_and_then_those_that_are_open(monkeypatch: pytest.MonkeyPatch) -> None:
    """A chain of many years has many tasks that are over."""
    direct, listed = DirectChain(), list[str]()
    market = direct.chain = TaskMarket()
    items = direct.items

    def list_items(of: Map[Any, Any]) -> Any:
        listed.append(of.name)
        return items(of)

    monkeypatch.setattr(direct, "items", list_items)
    history = History(direct)
    assert history.read() == ({}, Records())
    market.to_window()
    found, records = history.read()
    assert (list(found), records) == ([market.task], Records())
    market.until("settled")
    for _ in range(2):
        assert history.read() == ({}, Records(Record(1, 0), Record(1, 0)))
    assert listed == ["holds", "tasks", "holds", "holds", "holds"]
    assert History(direct).read()[1] == Records(Record(1, 0), Record(1, 0))
