"""The risk that ``setup worker`` and ``worker check`` state, compared with what an attacked worker really loses."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.cli.worker_risk import Risk, assess_risk
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.solver import Solver
from solvent.runtime.pallets import disputes, proofs, system, workers
from solvent.runtime.parameters import TOKEN

SOLVER, VERIFIER, ATTACKER = "//Solver", "//Verifier", "//Attacker"
BALANCE, BOND = 10_000 * TOKEN, 2_000 * TOKEN
SALT = bytes(32)


def open_market() -> PalletMarket:
    people = {SOLVER: BALANCE, VERIFIER: 10**5 * TOKEN, ATTACKER: 10**6 * TOKEN, "//Submitter": BALANCE}
    market = PalletMarket(
        Rules.of(system.RULES_VERSION), "mainnet", people, faster=50, parameters={"blobs": {"receipts": 0}}
    )
    market.price = 1
    return market


def assess(market: PalletMarket, bond: int = BOND, max_stake: int | None = None, role: str = "solver") -> Risk:
    is_proxy = SOLVER in market.chain.proxy_keys
    return assess_risk(market.connection(SOLVER), account(SOLVER), is_proxy, role, bond, max_stake)


def start_workers(market: PalletMarket, capacity: int = 4, max_stake: int | None = None) -> None:
    market.enrol(SOLVER, "solver", partial(Solver, offer=Offer(1, BOND, capacity, max_stake)))
    market.verifier(VERIFIER, bond=50_000 * TOKEN)
    market.play(lambda: False, 10)


def plan_with_stake(market: PalletMarket, stake: int, steps_per_segment: int = 4) -> TaskTerms:
    """Return a task whose solver stakes a little less than ``stake``."""
    plan = TaskTerms(fee=100 * TOKEN, interval=steps_per_segment, salt=market.number)
    with market.fork() as other:
        task = other.submit(ATTACKER, plan)
        other.step()
        probed_stake = other.task(task).estimate.solver_lock
    return plan._replace(fee=plan.fee * stake // probed_stake * 99 // 100)


def phase_of(market: PalletMarket, task: bytes) -> str:
    board = proofs.AUDITS.get(market.state, task)
    return board.phase if board else ""


def attack_during_outage(market: PalletMarket, plans: Sequence[TaskTerms]) -> None:
    """Have the solver prove these tasks, and dispute them all while it is offline. Then it returns."""
    task_ids = []
    for plan in plans:
        task_ids.append(market.submit(ATTACKER, plan))
        market.step()
    market.run(lambda: all(phase_of(market, task) == "window" for task in task_ids), 300)
    market.set_conduct(SOLVER, offline=True)
    hidden = {}
    for task in task_ids:
        hidden[task] = disputes.storage.NEXT_COMMITMENT.get(market.state)
        commit = disputes.Commit(task, disputes.commitment_of(task, 1, SALT, account(ATTACKER)))
        assert market.step([(ATTACKER, commit)])[0].ok
    for task, number in hidden.items():
        market.run(lambda task=task: phase_of(market, task) == "hearing")
        market.run(lambda task=task: market.clock >= proofs.AUDITS.get(market.state, task).window)
        assert market.step([(ATTACKER, disputes.Reveal(number, 1, SALT))])[0].ok
    market.run(lambda: all(account(SOLVER) in market.slashes(task) for task in task_ids))
    market.set_conduct(SOLVER, offline=False)
    market.wake(SOLVER)
    market.play(lambda: False, 10)


@pytest.mark.extended
def test_one_outage_costs_nearly_the_stated_stakes_whatever_the_capacity() -> None:
    with open_market() as market:
        risk = assess(market, max_stake=BOND // 2)
        start_workers(market, capacity=1, max_stake=BOND // 2)
        attack_during_outage(market, [plan_with_stake(market, BOND // 2, steps) for steps in (4, 8)])
        loss = BALANCE - market.wealth(SOLVER)
    assert risk.stakes is not None
    assert 0.95 * risk.stakes.amount < loss <= risk.stakes.amount == BOND


@pytest.mark.extended
def test_a_proxy_loses_nearly_its_cap_and_is_then_drawn_for_no_more() -> None:
    with open_market() as market:
        market.step([(SOLVER, workers.Register("solver", 3 * BOND, 1, 0))])
        market.use_proxy(SOLVER, cap=BOND)
        risk, before = assess(market), market.wealth(SOLVER)
        start_workers(market)
        attack_during_outage(market, [plan_with_stake(market, BOND * 99 // 100)])
        market.submit(ATTACKER, plan_with_stake(market, BOND // 10))
        assert not market.play(lambda: workers.WORKERS.get(market.state, (account(SOLVER), "solver")).jobs, 30)
        loss = before - market.wealth(SOLVER)
    assert risk.describe().startswith("a bug or a week's outage can cost at most the proxy's cap of 2,000 SOLV (")
    assert 0.95 * risk.total.amount < loss <= risk.total.amount


@pytest.mark.extended
@pytest.mark.parametrize("cap", [None, BOND])
def test_a_bug_that_forfeits_dispute_bonds_costs_the_free_balance_unless_a_proxy_caps_it(cap: int | None) -> None:
    with open_market() as market:
        if cap is not None:
            market.use_proxy(SOLVER, cap=cap)
        risk, before = assess(market, role="whistleblower"), market.wealth(SOLVER)
        market.solver(ATTACKER, bond=10**5 * TOKEN)
        market.verifier(VERIFIER, bond=50_000 * TOKEN)
        market.play(lambda: False, 10)
        task = market.submit("//Submitter", TaskTerms(fee=TOKEN))
        market.run(lambda: phase_of(market, task) == "window")
        market.step([(SOLVER, disputes.Commit(task, bytes([number]) * 32)) for number in range(120)])
        market.run_to_status(task, "settled")
        loss = before - market.wealth(SOLVER)
    assert 0.9 * risk.total.amount < loss <= risk.total.amount


def test_each_suggested_option_lowers_its_risk() -> None:
    with open_market() as market:
        assert "reduce --bond" in assess(market).stakes.remedy
        assert assess(market, bond=BOND - 1).stakes.amount == BOND - 1

        market.step([(SOLVER, workers.Register("solver", BOND, 1, 0))])
        bonded = assess(market, bond=BOND // 2).stakes
        assert (bonded.amount, bonded.remedy) == (BOND, "to lower it, set --max-stake below 31.25 SOLV")
        assert assess(market, max_stake=32 * TOKEN).stakes == bonded
        limited = assess(market, max_stake=31 * TOKEN).stakes
        assert limited.amount == 64 * 31 * TOKEN
        assert limited.remedy == "to lower it, reduce --max-stake, which holds for each of 64 jobs"

        assert "`solvent proxy add --cap`" in assess(market).total.remedy
        market.use_proxy(SOLVER, cap=2 * BOND)
        assert (assess(market).total.amount, assess(market).stakes) == (2 * BOND, bonded)
        del market.chain.proxy_keys[SOLVER]  # the owner signs
        market.use_proxy(SOLVER, cap=BOND // 2)
        assert (assess(market).total.amount, assess(market).stakes) == (BOND // 2, None)


def test_the_accounts_own_key_is_not_capped_by_its_proxy() -> None:
    with open_market() as market:
        market.use_proxy(SOLVER, cap=BOND)
        risk = assess_risk(market.connection(SOLVER), account(SOLVER), False, "whistleblower", 0)
        assert (risk.total.amount, risk.is_capped, risk.stakes) == (market.wealth(SOLVER), False, None)
        solver = assess_risk(market.connection(SOLVER), account(SOLVER), False, "solver", 2 * BOND)
        assert (solver.total.amount, solver.stakes.amount) == (market.wealth(SOLVER), BOND)
