"""Disputes about a task of several step programs: each is about the program of its disputed step."""

from __future__ import annotations

import pytest

from solvent.ml.dispute.reference import Fault, WrongPack, WrongResult
from solvent.runtime.codec import replace
from solvent.runtime.dispute.bounds import replay_overhead, replay_time
from solvent.runtime.dispute.game import apply_move, open_game, program_of
from solvent.runtime.dispute.moves import InvalidMove, Party, Phase
from solvent.runtime.pallets import disputes, system, tasks
from solvent.runtime.pallets.disputes.clocks import OVERHEAD_MARGIN, replay_blocks
from solvent.runtime.vm.gas import gas_units
from tests.runtime.market.plans import PLANNED, STEPS, PlanDisputes, trace

FIRST_STEP = 3
"""Of segment 2, which runs the most expensive program, then the cheapest, then the first."""


def wrong_result(step: int) -> Fault:
    """A fault in the last value of a step of segment 2. The cheapest program does not have the others' last value."""
    return WrongResult(step, len(STEPS.at(FIRST_STEP + step - 1).values) - 1, 0, 1 << 22)


@pytest.mark.extended(except_cases=["2-result"])
@pytest.mark.parametrize("kind", ["result", "pack"])
@pytest.mark.parametrize("step", [1, 2, 3])
def test_a_cheat_loses_in_each_program(step: int, kind: str) -> None:
    market = PlanDisputes(wrong_result(step) if kind == "result" else WrongPack(step, 0, 0))
    market.play(market.open())
    verdict = disputes.VERDICTS.get(market.state, 0)
    assert verdict is not None
    assert (verdict.winner, verdict.evidence.step) == (Party.CHALLENGER, FIRST_STEP + step - 1)
    assert verdict.trail[1].width == STEPS.at(verdict.evidence.step).step_width
    market.voided()


@pytest.mark.extended
@pytest.mark.parametrize("step", [1, 2, 3])
def test_a_false_alarm_loses_in_each_program(step: int) -> None:
    market = PlanDisputes(None)
    market.play(market.open(), challenger=market.challenger(wrong_result(step)))
    assert market.dispute().status == "defender_won"


def test_a_move_is_judged_by_no_other_program_than_that_of_the_step() -> None:
    checkpoints, _ = trace(None, 2)
    game = open_game(tasks.claim_of(PLANNED, checkpoints, 2))
    assert program_of(game, STEPS.plan) == STEPS.first.root
    game = replace(game, phase=Phase.STEP_ROOT, step=2)
    assert program_of(game, STEPS.plan) == STEPS.programs[1].root
    for plan in (STEPS.plan, None):
        with pytest.raises(InvalidMove, match="the dispute is about program"):
            apply_move(game, STEPS.first, None, Party.DEFENDER, plan)  # type: ignore[arg-type]


def test_the_bond_follows_the_segments_gas_and_the_clock_its_slowest_program() -> None:
    market = PlanDisputes(wrong_result(2), gas_per_block=1)
    market.open()
    network = system.parameters(market.state)
    gas = gas_units(STEPS.count_operations(FIRST_STEP, 3))
    assert market.dispute().bond == tasks.dispute_bond(network, market.record.price * gas)

    _, opened = disputes.require_open(market.state, 0)
    slowest = STEPS.programs[2].summary
    for game in (opened, replace(opened, phase=Phase.STEP_ROOT, step=2)):  # a cheap step after an expensive one
        disputed = next(one for one in STEPS.programs if one.root == program_of(game, STEPS.plan))
        time = gas_units(replay_time(disputed, game, None, slowest))
        overhead = gas_units(OVERHEAD_MARGIN * replay_overhead(disputed, game, None, slowest))
        assert replay_blocks(market.start_block(), game) == time + overhead
        assert time > gas_units(replay_time(disputed, game))
