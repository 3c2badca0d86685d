"""In a job of several programs, tracers and players answer for the program of the disputed step."""

from __future__ import annotations

import pytest

from solvent.ml.dispute import Challenger, Defender
from solvent.ml.dispute.fast_tracer import ExecutorTracer, FaultyRunner
from solvent.ml.training.hashing import compute_state_root
from solvent.runtime.codec import replace
from solvent.runtime.dispute.game import apply_move, open_game, program_of, turn
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Game, Verdict
from solvent.runtime.vm.job import Claim
from tests.ml.exact.step_plans import Planned, language_plan, quantizing_plan

MEMORY = {"stored": False, "recomputed": True, "mixed": (True, False, True)}


def play(defender: ExecutorTracer, challenger: ExecutorTracer) -> Verdict:
    """Play a game about the defender's result. Between moves, each runner is used for another program."""
    players = {Party.DEFENDER: Defender(defender), Party.CHALLENGER: Challenger(challenger)}
    game: Game | Verdict = open_game(Claim(defender.job, defender.state_roots()[-1]))
    while isinstance(game, Game):
        move = players[turn(game)].next_move(game)
        assert move is not None
        for tracer in (defender, challenger):
            tracer.runner.advance(tracer.job.first_step + game.step % tracer.job.steps)
        disputed = {one.root: one for one in defender.steps.programs}[program_of(game, defender.steps.plan)]
        game = apply_move(game, disputed, move, turn(game), defender.steps.plan)
    return game


def assert_honest_side_wins(plan: Planned, step: int, recompute: object) -> None:
    cheat = FaultyRunner(plan.runner(recompute), step)
    liar, honest = (ExecutorTracer(runner, plan.job, plan.start) for runner in (cheat, plan.runner(recompute)))
    assert list(honest.state_roots())[1:] == plan.compute_roots()
    assert liar.state_roots()[-1] != honest.state_roots()[-1]
    verdict = play(liar, honest)
    assert (verdict.winner, verdict.evidence.step, verdict.evidence.value) == (Party.CHALLENGER, step, cheat.value)
    assert play(honest, liar).winner is Party.DEFENDER


@pytest.mark.extended(except_cases=["4-mixed"])
@pytest.mark.parametrize("recompute", MEMORY.values(), ids=MEMORY)
@pytest.mark.parametrize("step", [3, 4, 5])
def test_the_honest_side_wins_in_each_program_of_a_later_segment(step: int, recompute: object) -> None:
    plan = quantizing_plan()
    job = replace(plan.job, first_step=2, steps=4, start=compute_state_root(plan.start))
    assert_honest_side_wins(plan._replace(job=job), step, recompute)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("step", [0, 3, 5])
def test_the_honest_side_wins_at_each_length_of_a_language_model(step: int) -> None:
    plan = language_plan()
    assert_honest_side_wins(plan, step, plan.list_schedules())
