"""Shipped workers keep to their terms on every runtime, and resume an ask that the chain has paused."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import cast

import pytest

from solvent.amounts import format_amount
from solvent.cli.worker.status import read_eligibilities
from solvent.client import Client
from solvent.extrinsics.default_bonds import DEFAULT_BONDS
from solvent.ml.submitter.matching.market import find_obstacle
from solvent.ml.submitter.tasks.private_tasks import Allowlist, explain_allowlist_shortage
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.service.session import HasLeft
from solvent.ml.workers.solver import Solver
from solvent.rpc.views.workers import list_eligibilities
from solvent.runtime import codec
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.pallets.tasks.reserves import NO_RESERVES
from tests.scenarios.market import BOND, Market
from tests.scenarios.tiny import tiny_task, tolerant_task
from tests.support.chain import account

WHO = "//Solver1"


@pytest.fixture
def market(tmp_path: Path) -> Market:
    return Market(tmp_path)


def join(market: Market, offer: Offer) -> Solver:
    market.verifier("//Verifier1")
    solver = market.workers[WHO] = Solver(market.session(WHO, "solver"), offer)
    for _ in range(2):
        solver.turn()
    return solver


def miss_a_task(market: Market) -> None:
    name = market.submit(tiny_task())
    while not market.task(name).slashes:
        market.chain.chain.skip(1)


@pytest.mark.extended
def test_a_worker_that_is_back_resumes_its_paused_ask(market: Market) -> None:
    solver = join(market, Offer(10, BOND))
    miss_a_task(market)
    (standing,) = read_eligibilities(cast(Client, market.chain), account(WHO))
    assert "it is absent" in standing.obstacle()
    solver.turn()
    solver.turn()
    assert solver.session.log.names().count("ask_resumed") == 1
    (standing,) = read_eligibilities(cast(Client, market.chain), account(WHO))
    assert (standing.obstacle(), standing.worker.capacity) == ("", 4)


@pytest.mark.extended
def test_a_paused_worker_whose_owner_has_left_does_not_resume(market: Market) -> None:
    solver = join(market, Offer(10, BOND))
    miss_a_task(market)
    market.chain.chain.submit(WHO, workers.SetAsk("solver", 10, 0))
    with pytest.raises(HasLeft):
        solver.turn()


def test_a_tolerant_task_waits_for_a_solver_that_opts_in(market: Market, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.ml.workers.registration.worker_version", lambda version: version)  # also a draft's
    solver = join(market, Offer(10, BOND))
    name = market.submit(tolerant_task("bf16", 100_000_000))
    market.run_until(name, "pooled")
    market.play(lambda: False, 10)
    task = market.task(name)
    (standing,) = list_eligibilities(market.chain.chain.state, account(WHO))
    assert (task.status, task.solver) == ("pooled", b"")
    assert "has not opted in (--tolerant-tasks)" in standing.passed_by(market.chain.chain.state, name)
    needs = task.spec, task.estimate, NO_RESERVES, tasks.FOOTPRINTS.get(market.chain.chain.state, name)
    assert "solver: it needs 1, and 0 would take a tolerant task" in find_obstacle(cast(Client, market.chain), *needs)

    solver.offer = replace(solver.offer, tolerant=True)
    assert market.run_until(name, "assigned", "training", "proved").solver == account(WHO)
    assert solver.session.log.names().count("tolerant_taken") == 1


def test_a_default_bond_is_posted_once_and_never_raised(market: Market) -> None:
    join(market, Offer(10, BOND // 4, has_default_bond=True))
    key = account(WHO), workers.SOLVER
    assert market.chain.read(workers.WORKERS, key).bond == DEFAULT_BONDS[workers.SOLVER]
    market.chain.chain.submit(WHO, workers.Unbond(workers.SOLVER, DEFAULT_BONDS[workers.SOLVER] // 2))
    Solver(market.session(WHO, "solver"), Offer(10, BOND, has_default_bond=True)).turn()
    assert market.chain.read(workers.WORKERS, key).bond == DEFAULT_BONDS[workers.SOLVER] // 2


def test_terms_are_stated_once_and_explain_why_a_task_went_to_others(market: Market) -> None:
    solver = join(market, Offer(10, BOND, max_stake=5))
    assert solver.session.log.names().count("terms_stated") == 1
    name = market.submit(tiny_task())
    market.chain.chain.skip(4)
    (standing,) = list_eligibilities(market.chain.chain.state, account(WHO))
    assert (standing.maximum_stake, standing.takes_private, market.task(name).status) == (5, True, "pooled")
    assert "--max-stake" in standing.passed_by(market.chain.chain.state, name)


@pytest.mark.parametrize("private", [True, False])
def test_a_submitter_is_told_who_has_not_opted_in(market: Market, private: bool) -> None:
    join(market, Offer(10, BOND, private=private))
    market.workers["//Verifier1"].turn()
    explanation = explain_allowlist_shortage(
        cast(Client, market.chain), Allowlist("", (account(WHO), account("//Verifier1"))), 1
    )
    if private:
        assert explanation == ""
    else:
        assert f"workers that do not accept private tasks: {to_ss58(account(WHO))}. " in explanation
        assert "restart them with --private-tasks" in explanation


def test_where_the_chain_does_not_know_its_terms_a_worker_declines(
    market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("solvent.ml.workers.registration._state_terms", lambda *_: None)
    solver = join(market, Offer(10, BOND, max_stake=5))
    name = market.submit(tiny_task())
    market.run(lambda: account(WHO) in market.task(name).excluded)
    assert "--max-stake is" in str(dict(solver.session.log.recent)["declined"]["reason"])
    assert not market.task(name).slashes


@pytest.mark.extended
def test_a_fined_worker_raises_its_bond_only_when_its_owner_offers_more(market: Market) -> None:
    join(market, Offer(10, BOND))
    miss_a_task(market)
    (before,) = list_eligibilities(market.chain.chain.state, account(WHO))
    restarted = Solver(market.session(WHO, "solver"), Offer(10, BOND))
    for _ in range(3):
        restarted.turn()
    (after,) = list_eligibilities(market.chain.chain.state, account(WHO))
    assert after.worker.bond == before.worker.bond < BOND
    (warning,) = [fields for name, fields in restarted.session.log.recent if name == "bond_not_raised"]
    assert warning["bond"] == after.worker.bond
    advised = BOND + after.worker.slashed
    assert f"restart with a --bond of {format_amount(advised)}" in str(warning["reason"])

    raised = Solver(market.session(WHO, "solver"), Offer(10, advised))
    for _ in range(3):
        raised.turn()
    (restored,) = list_eligibilities(market.chain.chain.state, account(WHO))
    assert restored.worker.bond == BOND
    assert "bond_not_raised" not in raised.session.log.names()


def test_a_full_worker_is_told_whether_a_larger_task_can_exceed_its_capacity(market: Market) -> None:
    join(market, Offer(10, BOND, capacity=1))
    market.submit(tiny_task())
    market.chain.chain.skip(4)
    (full,) = list_eligibilities(market.chain.chain.state, account(WHO))
    assert read_eligibilities(cast(Client, market.chain), account(WHO)) == [full]
    assert "capacity of 1, unless a new task is larger" in full.obstacle()

    strict = "it is at its capacity of 1; raise --capacity to accept more"
    assert replace(full, rules=2).obstacle() == replace(full, runtime_version=2).obstacle() == strict
    jobs = full.worker.jobs * full.network.market.maximum_capacity
    at_maximum = replace(full, worker=codec.replace(full.worker, jobs=jobs))
    assert at_maximum.obstacle() == f"it has {len(jobs)} tasks, the most that this network allows"
