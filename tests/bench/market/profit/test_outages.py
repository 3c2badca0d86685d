"""The exploit search's outages of honest workers."""

from __future__ import annotations

from random import Random

import pytest

from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.profit.findings import POORER, SLACK
from solvent.bench.market.profit.game import Game
from solvent.bench.market.profit.sampling import OUTAGES, draw_outage
from solvent.bench.market.profit.strategies import Setting, Strategy, Tactic, parse_strategy
from solvent.runtime.pallets import system

CHEATED = Setting(preset="testnet", tasks=("exact",), segments=2, roles=("solver",), most_solvers=True, undercuts=True)


def play_with_absent_accuser(percent: int) -> Game:
    outage = Tactic("outage", how="verifier", trigger="DisputeOpened", size=percent)
    setting = CHEATED._replace(week_hours=1, honest_verifiers=2)
    return Game(Rules.of(system.RULES_VERSION), Strategy(1, setting, (Tactic("cheat", how="no training"), outage)))


@pytest.mark.extended
def test_an_accuser_that_is_away_for_almost_its_week_gives_no_finding() -> None:
    game = play_with_absent_accuser(95)
    result = game.play()
    assert game.world.offline
    assert not result.faults
    assert result.gain <= SLACK


@pytest.mark.extended
def test_a_stake_that_an_outage_costs_is_a_finding() -> None:
    faults = play_with_absent_accuser(110).play().faults
    assert {(fault.kind, fault.who) for fault in faults} == {(POORER, "verifier")}


def test_drawn_outages_have_every_trigger_and_can_be_replayed() -> None:
    rng = Random(1)
    strategies = [draw_outage(rng) for _ in range(100)]
    drawn = {(tactic.how, tactic.trigger) for strategy in strategies for tactic in strategy.tactics}
    assert drawn >= {(role, trigger) for role, triggers in OUTAGES.items() for trigger in triggers}
    assert [parse_strategy(strategy.to_json()) for strategy in strategies] == strategies
