"""The shipped workers on a task of several step programs, under a public network's parameters."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms, build_order, build_task
from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallets import balances, disputes, jackpot, proofs, system, tasks, treasury
from solvent.runtime.parameters import TOKEN
from solvent.runtime.vm.gas import gas_units

pytestmark = pytest.mark.extended

CHEAT, SUBMITTER, VERIFIER = "//Cheat", "//Submitter", "//Verifier"
SOLVER, WHISTLEBLOWER = "//Solver", "//Whistleblower"
TERMS = TaskTerms(segments=3, audits=3, rows=(4, 4, 2, 4, 1))
STEPS = {"full": 5, "half": 7, "cheap": 9}
"""A step of each program. The cheap one follows an expensive one in its segment."""


@contextmanager
def open_market(**parameters: int) -> Iterator[PalletMarket]:
    funds = dict.fromkeys((CHEAT, SUBMITTER, VERIFIER, SOLVER, WHISTLEBLOWER), 1_000_000 * TOKEN)
    rules = Rules.of(system.RULES_VERSION)
    with PalletMarket(rules, "testnet", funds, faster=20, parameters={"market": parameters}) as market:
        market.verifier(VERIFIER)
        yield market
        market.check()


@pytest.fixture
def market() -> Iterator[PalletMarket]:
    with open_market() as market:
        yield market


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


@pytest.mark.thorough
def test_a_continued_task_goes_on_in_the_order_also_in_a_restarted_verifiers_dispute(market: PalletMarket) -> None:
    market.solver(SOLVER)
    market.play(lambda: False, 5)
    base = market.submit(SUBMITTER, TERMS)
    market.run_to_status(base, "settled")
    market.leave(SOLVER)
    market.solver(CHEAT, "corrupt", step=7)
    market.play(lambda: False, 5)

    start = market.final_state(SUBMITTER, base)
    tiny = build_task(TERMS._replace(segments=6, base=base), start)
    tiny = dataclasses.replace(tiny, spec=replace(tiny.spec, first_step=12, steps=12))
    task = market.queue(build_order(market.rules, market.state, SUBMITTER, tiny, start))
    market.run(lambda: (game := disputes.GAMES.get(market.state, 0)) is not None and game.step > 0, 200)
    market.restart(VERIFIER)
    market.run(lambda: bool(market.task(task).slashes))

    verdict = disputes.VERDICTS.get(market.state, 0)
    assert verdict is not None
    assert (verdict.reason, verdict.evidence.step) == ("wrong_result", 12 + 7)
    assert set(market.slashes(task)) == {account(CHEAT)}


@pytest.mark.thorough
def test_a_forced_error_pays_the_jackpot_of_the_most_expensive_sample_and_the_pot_gets_its_share() -> None:
    terms = TaskTerms(segments=4, audits=1, full_audit=True, rows=(*[1] * 12, 4, 4, 2, 4))
    with open_market(forced_rarity=1) as market:
        market.solver(SOLVER)
        market.whistleblower(WHISTLEBLOWER, extra_segments=0, price=0)
        market.step([(SUBMITTER, balances.Transfer(treasury.POT, 500_000 * TOKEN))])
        market.play(lambda: False, 5)
        before = market.wealth(WHISTLEBLOWER)
        task = market.submit(SUBMITTER, terms)
        settled = market.run_to_status(task, "settled")

        board = proofs.AUDITS.get(market.state, task)
        assert board is not None
        (audit,) = board.audits
        rates = system.parameters(market.state).market
        most_expensive = gas_units(max(tasks.SEGMENT_OPERATIONS.get(market.state, task) or ())) * terms.limit
        assert audit.jackpot == parts_of(most_expensive, rates.jackpot)
        assert market.wealth(WHISTLEBLOWER) - before == pytest.approx(audit.jackpot, rel=0.01)
        assert market.payments(task)[treasury.POT, "jackpot"] >= parts_of(most_expensive, rates.jackpot_share)
        assert not settled.slashes


@pytest.mark.thorough
def test_a_false_bet_loses_to_the_verifier() -> None:
    with open_market(forced_rarity=2**31) as market:
        market.solver(SOLVER)
        market.step([(SUBMITTER, balances.Transfer(treasury.POT, 500_000 * TOKEN))])
        market.play(lambda: False, 5)
        task = market.submit(SUBMITTER, TERMS)
        market.run(lambda: (board := proofs.AUDITS.get(market.state, task)) is not None and board.phase == "window")
        made_up, salt, verifier = bytes(32), bytes(32), account(VERIFIER)
        commitment = jackpot.commitment_of(task, verifier, made_up, salt, account(CHEAT))
        market.step([(CHEAT, jackpot.Commit(task, verifier, commitment))])
        market.run(lambda: any(betting.exposed for _, betting in jackpot.ROUNDS.items(market.state)))
        market.step([(CHEAT, jackpot.Reveal(task, verifier, made_up, salt, 4))])

        assert not market.run_to_status(task, "settled").slashes
        assert (market.dispute().kind, market.dispute().status) == (disputes.WITNESS, disputes.DEFENDER_WON)
        assert market.dispute().moves > 0
