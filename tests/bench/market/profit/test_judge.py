"""The exploit search's judge excuses only stated costs, and counts as skipped only what members really skip."""

from __future__ import annotations

from itertools import permutations
from typing import Any

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.profit.findings import POORER, SLACK, UNDETERRED, Fault
from solvent.bench.market.profit.game import Game
from solvent.bench.market.profit.judge import UNREWARDED_BETS, Rival
from solvent.bench.market.profit.promises import PromiseCheck
from solvent.bench.market.profit.strategies import SKIPPING, Setting, Strategy, Tactic
from solvent.bench.market.profit.world import WHISTLEBLOWER, Promise
from solvent.ml.adversaries.verifiers import VerifierStrategy
from solvent.runtime.pallets import balances, disputes, transaction_payment, treasury
from solvent.runtime.pallets.system import RULES_VERSION
from solvent.runtime.pallets.workers.bonds import owe
from solvent.runtime.parameters import TOKEN

CHEATING_SOLVER = Setting(tasks=("exact",), roles=("solver",), percent=99, undercuts=True, bond=1_000, fee=3, balance=2)
ON_DEMAND = "states only on demand"


def build_game(setting: Setting, *cheats: str, seed: int = 1) -> Game:
    tactics = tuple(Tactic("cheat", how=cheat) for cheat in cheats)
    return Game(Rules.of(RULES_VERSION), Strategy(seed, setting, tactics))


def find_demander(game: Game) -> str:
    """Return the honest worker that has sent the most demands."""
    counts = {name: count for (name, call), count in game.workload.items() if call == "DemandState"}
    return max(counts, key=counts.__getitem__)


def list_faults_after_losing(game: Game, name: str, amount: int) -> tuple[Fault, ...]:
    """Move units of an account to the treasury after a game, and judge the game again."""
    (sent,) = game.market.chain.step([(name, balances.Transfer(treasury.ACCOUNT, amount))])
    assert sent.ok
    game.judge.observe(game.market.events(), [sent])
    return game.judge.conclude().faults


@pytest.mark.thorough(except_cases=["on the tab"])
@pytest.mark.extended
@pytest.mark.parametrize("balance", [2, 0.1], ids=["paid at once", "on the tab"])
def test_a_verifiers_demands_are_excused_to_the_unit(balance: float) -> None:
    game = build_game(CHEATING_SOLVER._replace(balance=balance), ON_DEMAND)
    assert not game.play().faults
    name = find_demander(game)
    assert game.workload[name, "DemandState"] == CHEATING_SOLVER.audits
    assert not list_faults_after_losing(game, name, SLACK)
    assert list_faults_after_losing(game, name, 1) == (Fault(POORER, "verifier", SLACK + 1),)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_whistleblowers_demands_are_no_loss() -> None:
    setting = CHEATING_SOLVER._replace(roles=("solver", "verifier"))
    game = build_game(setting, ON_DEMAND, "no replay")
    assert not game.play().faults
    assert find_demander(game) == WHISTLEBLOWER


@pytest.mark.extended
@pytest.mark.thorough
def test_a_demand_that_costs_more_than_its_quote_is_a_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    prepay = transaction_payment.prepay
    monkeypatch.setattr(disputes.fees, "prepay", lambda ctx, who, task, fee: prepay(ctx, who, task, fee + SLACK))
    faults = build_game(CHEATING_SOLVER._replace(roles=("solver", "verifier")), ON_DEMAND, "no replay").play().faults
    assert (POORER, "whistleblower") in {(fault.kind, fault.who) for fault in faults}


@pytest.mark.extended
def test_what_another_accounts_call_puts_on_a_tab_is_a_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    answer = disputes.demands.answer

    def bill_demander(ctx: Any, origin: bytes, key: disputes.DemandKey, *more: Any) -> None:
        answer(ctx, origin, key, *more)
        owe(ctx.state, disputes.DEMANDS.get(ctx.state, key).demander, key.task, calls=SLACK)

    monkeypatch.setattr(disputes.demands, "answer", bill_demander)
    game = build_game(CHEATING_SOLVER, ON_DEMAND)
    faults = game.play().faults
    assert faults == (Fault(POORER, "verifier", SLACK * game.workload[find_demander(game), "DemandState"]),)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["overstated0"])
@pytest.mark.parametrize("overstated", [{"deterred": 1_000 * TOKEN}, {"deterred": 0, "detection": 0.001}])
def test_odds_that_do_not_deter_a_false_segment_are_reported(
    overstated: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    get_promise = PromiseCheck.get_promise

    def overstate(check: PromiseCheck, task: bytes) -> Promise:
        return get_promise(check, task)._replace(**overstated)

    assert not build_game(CHEATING_SOLVER, "one false segment").play().faults
    monkeypatch.setattr(PromiseCheck, "get_promise", overstate)
    faults = build_game(CHEATING_SOLVER, "one false segment").play().faults
    assert {fault.kind for fault in faults} == {UNDETERRED}


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["cheats1"])
@pytest.mark.parametrize(
    "cheats", list(permutations(["half of the replays, leaves if sampled", "passes false proofs"]))
)
def test_a_member_plays_all_the_cheats_that_it_is_judged_for(cheats: tuple[str, ...]) -> None:
    game = build_game(Setting("testnet", ("exact",), roles=("verifier",), percent=99), *cheats)
    (name,) = game.world.staff["verifier"]
    assert game.market.players[name].conduct.verifier == VerifierStrategy(skips=True, leaves=True, acquits=True)
    outcome = game.play()
    (task,) = game.judge.honest_tasks
    assert [slash.account for slash in game.market.task(task).slashes] == [account(name)]
    assert outcome.gain < -100 * TOKEN


@pytest.mark.extended
@pytest.mark.parametrize("cheat", SKIPPING)
def test_the_pay_for_a_noise_profile_is_a_gain_only_if_the_profile_is_made_up(cheat: str) -> None:
    # Only members have the bond for this profile, and nobody for the audit. No whistleblower checks the profile.
    setting = Setting("canary", ("private tolerant",), roles=("verifier",), fee=60, audits=8, bond=1_000)
    game = build_game(setting, cheat)
    game.market.set_conduct(WHISTLEBLOWER, offline=True)
    outcome = game.play()
    (task,) = game.judge.honest_tasks
    (pay,) = (payment for payment in game.market.task(task).payments if payment.role == "verifier")
    assert pay.account in game.world.accounts
    assert pay.amount > 50 * TOKEN
    assert outcome.gain == pytest.approx(pay.amount if cheat == "no replay" else 0, abs=SLACK)


def test_only_a_private_audit_leaves_out_a_rival_for_half_of_its_bond() -> None:
    rival = Rival(stake=1_000, locked=100)
    assert rival.can_back_job(900, is_private_audit=False)
    assert not rival.can_back_job(901, is_private_audit=False)
    assert rival.can_back_job(400, is_private_audit=True)
    assert not rival.can_back_job(401, is_private_audit=True)


@pytest.mark.thorough
@pytest.mark.extended
def test_a_solver_that_never_delivers_its_model_is_not_taken_for_caught() -> None:
    setting = CHEATING_SOLVER._replace(preset="testnet")
    game = build_game(setting, "no model", "no training")
    outcome = game.play()
    assert "StateWithheld" in game.seen
    assert not outcome.faults
    assert outcome.gain < 0


@pytest.mark.thorough
@pytest.mark.extended
def test_bets_against_verifiers_that_fall_silent_are_a_loss_with_its_own_cause() -> None:
    setting = Setting("dev", own_tasks=("exact",) * 3, verifiers=2, roles=("solver", "verifier", "holder"), accounts=4)
    setting = setting._replace(percent=10, undercuts=True, holder_bond=100, outage=True, segments=2, audits=1)
    setting = setting._replace(balance=0.1, proxies=True, honest_verifiers=12, odd_funds=True)
    (fault,) = build_game(setting, "half of the replays", seed=2555452450).play().faults
    assert (fault.kind, fault.who, fault.detail) == (POORER, "whistleblower", UNREWARDED_BETS)
