"""Disputes about a task of several step programs: each is about the program of its disputed step."""

from __future__ import annotations

import pytest

from solvent.ml.dispute.reference import Fault, WrongPack, WrongResult
from solvent.runtime.codec import replace
from solvent.runtime.dispute.game import apply_move, open_game, program_of
from solvent.runtime.dispute.moves import InvalidMove, Party, Phase
from solvent.runtime.pallets import disputes, system, tasks
from solvent.runtime.pallets.disputes.clocks import OVERHEAD_MARGIN, replay_blocks
from solvent.runtime.vm.gas import BYTE_OVERHEAD, gas_units, step_time
from tests.runtime.market.plans import PLANNED, STEPS, PlanDisputes, PlanMarket, list_stores, planned, trace

FIRST_STEP = 3
"""Of segment 2, which runs the most expensive program, then the cheapest, then the first."""


def wrong_result(step: int) -> Fault:
    """A fault in the last value of a step of segment 2. The cheapest program does not have the others' last value."""
    return WrongResult(step, len(STEPS.at(FIRST_STEP + step - 1).values) - 1, 0, 1 << 22)


@pytest.mark.extended(except_cases=["2-result"])
@pytest.mark.thorough(except_cases=["1-pack", "2-result", "3-result"])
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


def test_the_bond_follows_the_segments_gas() -> None:
    market = PlanDisputes(wrong_result(2), gas_per_block=1)
    market.open()
    network = system.parameters(market.state)
    gas = gas_units(STEPS.count_operations(FIRST_STEP, 3))
    assert market.dispute().bond == tasks.dispute_bond(network, market.record.price * gas)


@pytest.mark.parametrize("recompute", [False, True])
def test_a_replay_gets_the_time_of_the_programs_that_it_runs(recompute: bool) -> None:
    market = PlanMarket(spec=PLANNED)
    market.send(*list_stores(recompute=recompute), planned(recompute=recompute))
    ctx = market.start_block()
    network = system.parameters(ctx.state)
    system.PARAMETERS.put(ctx.state, replace(network, disputes=replace(network.disputes, gas_per_block=1)))

    def require_time(segment: int, phase: Phase, step: int, programs: list[int], hashed: int = 0) -> None:
        game = open_game(tasks.claim_of(PLANNED, trace(None, 2)[0], segment))
        replayed = [STEPS.programs[index] for index in programs]
        time = sum(step_time(program, recompute) for program in replayed) + BYTE_OVERHEAD * hashed
        overhead = sum(step_time(program) - program.gas for program in replayed) + BYTE_OVERHEAD * hashed
        expected = gas_units(time) + gas_units(OVERHEAD_MARGIN * overhead)
        assert replay_blocks(ctx, replace(game, phase=phase, step=step)) == expected

    # The most expensive program is number 2. A replay without it gets no time for it, however expensive it is.
    cheapest = STEPS.programs[1].summary
    require_time(2, Phase.SEGMENT_ROOT, 0, [2, 1, 0])
    require_time(2, Phase.STEP_ROOT, 2, [2, 1], cheapest.value_bytes)
    require_time(1, Phase.STEP_ROOT, 2, [0, 1], cheapest.value_bytes)
    if recompute:
        require_time(1, Phase.CHUNK, 3, [0, 1, 2, 2], STEPS.programs[2].summary.largest_value)
    else:
        require_time(1, Phase.CHUNK, 3, [])
