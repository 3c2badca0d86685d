"""The shipped workers on a task of several step programs, under a public network's parameters."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms, build_task
from solvent.runtime.pallets import disputes, system, tasks
from solvent.runtime.parameters import TOKEN
from solvent.runtime.vm.gas import gas_units

pytestmark = pytest.mark.extended

CHEAT, SUBMITTER, VERIFIER = "//Cheat", "//Submitter", "//Verifier"
TERMS = TaskTerms(segments=3, audits=3, rows=(4, 4, 2, 4, 1))
STEPS = {"full": 5, "half": 7, "cheap": 9}
"""A step of each program. The cheap one follows an expensive one in its segment."""


@pytest.fixture
def market() -> Iterator[PalletMarket]:
    funds = dict.fromkeys((CHEAT, SUBMITTER, VERIFIER), 1_000_000 * TOKEN)
    with PalletMarket(Rules.of(system.RULES_VERSION), "testnet", funds, faster=20) as market:
        market.verifier(VERIFIER)
        yield market
        market.check()


def play_to_slash(market: PalletMarket) -> tasks.Task:
    market.play(lambda: False, 5)
    task = market.submit(SUBMITTER, TERMS)
    market.run(lambda: tasks.TASKS.contains(market.state, task) and bool(market.task(task).slashes))
    (slash,) = market.task(task).slashes
    assert (slash.account, slash.amount) == (account(CHEAT), market.task(task).estimate.solver_lock)
    return market.task(task)


@pytest.mark.thorough(except_cases=["cheap"])
@pytest.mark.parametrize("step", STEPS.values(), ids=STEPS)
def test_a_cheat_loses_its_stake_in_each_program(market: PalletMarket, step: int) -> None:
    market.solver(CHEAT, "corrupt", step=step)
    play_to_slash(market)
    verdict, steps = disputes.VERDICTS.get(market.state, 0), build_task(TERMS, {}).steps
    assert verdict is not None
    assert steps is not None
    assert (verdict.reason, verdict.evidence.step) == ("wrong_result", step)
    assert verdict.trail[1].width == steps.at(step).step_width


@pytest.mark.thorough
def test_skipping_a_segment_saves_its_own_gas_and_loses_the_stake(market: PalletMarket) -> None:
    market.solver(CHEAT)
    market.set_conduct(CHEAT, false_segments=(2,))
    task = play_to_slash(market)
    steps = build_task(TERMS, {}).steps
    assert steps is not None
    assert market.players[CHEAT].gas == task.estimate.gas - gas_units(steps.count_operations(4, 4))
