"""Stories of withheld data and states, on a chain that checks every invariant after each block: who finds out, who pays
whom, and that the honest are whole."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.solver import Solver
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import blobs, disputes, tasks
from solvent.runtime.pallets.proofs.storage import PLACED_STATES
from solvent.runtime.parameters import TOKEN
from tests.scenarios.holder_markets import BLOBS, LOCK
from tests.scenarios.market import BALANCE, BOND, HOLDERS, SHORT_CLOCKS, SUBMITTER, DirectChain, Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account

FEES = TOKEN // 10
"""More than what anybody here pays for calls."""


class Colluding(SolverStrategy):
    """Shares nothing, and answers demands with the roots alone: its friends among the holders sign for them."""

    shares = False


@pytest.fixture
def market(tmp_path: Path) -> Market:
    market = Market(tmp_path, DirectChain({"blobs": BLOBS}))
    market.verifier("//Verifier1")
    return market


def gain(market: Market, suri: str) -> int:
    return market.wealth(suri) - BALANCE


def join_solver(market: Market, suri: str, strategy: SolverStrategy) -> Solver:
    return market._join(suri, Solver(market.session(suri, "solver"), Offer(10, BOND), strategy))


@pytest.mark.extended
def test_a_solver_that_withholds_its_states_loses_and_an_honest_one_settles_the_task(tmp_path: Path) -> None:
    market = Market(tmp_path, DirectChain({"blobs": BLOBS} | SHORT_CLOCKS))
    market.verifier("//Verifier1")
    for suri in HOLDERS:
        market.holder(suri)
    market.solver("//Mallory", "withhold")
    name = market.submit(tiny_task())
    market.run_until(name, "disputed")
    lock = market.task(name).estimate.solver_lock
    market.run(lambda: market.task(name).status == "pooled")
    assert market.slashes(name) == {account("//Mallory"): lock}
    assert (account("//Verifier1"), "challenger") not in market.payments(name), "silence rewards nobody"
    market.leave("//Mallory")
    market.verifier("//Verifier2")
    market.solver("//Solver1")
    task = market.run_until(name, "settled")
    assert task.solver == account("//Solver1")
    assert gain(market, "//Mallory") < -lock
    assert all(gain(market, suri) > -FEES for suri in ("//Verifier1", "//Verifier2", "//Solver1", *HOLDERS))
    refund = sum(one.amount for one in task.payments if one.role == "refund")
    assert refund > 0
    assert market.slashes(name).keys() == {account("//Mallory")}


@pytest.mark.extended
def test_a_state_that_comes_only_when_it_is_demanded_is_audited_and_its_solver_pays_the_holders(market: Market) -> None:
    for suri in HOLDERS:
        market.holder(suri)
    solver = join_solver(market, "//Solver1", SolverStrategy())
    name = market.submit(tiny_task())
    market.run_until(name, "proved")
    kept = {tensor_root(data) for data in (tiny_task().data_blob, tiny_task().scalars_blob)}
    for root in set(market.chain.blobs) - kept:
        del market.chain.blobs[root]
    task = market.run_until(name, "settled")
    assert not task.slashes
    assert "state_demanded" in market.workers["//Verifier1"].session.log.names()
    assert "state_placed" in solver.session.log.names()
    model = market.chain.read(tasks.KEPT_MODELS, name).placement
    assert list(blobs.PLACEMENTS.keys(market.state)) == [model], "the others were released with the task"
    market.chain.chain.submit(SUBMITTER, disputes.ReleaseModel(name, task.final_root))
    assert not list(blobs.PLACEMENTS.items(market.state))
    assert not list(PLACED_STATES.items(market.chain.chain.state))
    assert all(holder.seats == 0 for _, holder in blobs.HOLDERS.items(market.chain.chain.state))


@pytest.mark.extended
@pytest.mark.thorough
def test_holders_that_sign_for_a_withholding_solver_are_slashed_and_do_not_save_it(market: Market) -> None:
    """Most of the holders lie for the solver: they sign for the states, and have no chunk to post."""
    for number, suri in enumerate(HOLDERS):
        market.holder(suri, "lie" if number < len(HOLDERS) - 2 else "honest")
    market.validator("//Alice")
    join_solver(market, "//Mallory", Colluding())
    name = market.submit(tiny_task())
    market.run_until(name, "disputed")
    lock = market.task(name).estimate.solver_lock
    market.run(lambda: market.task(name).status == "pooled", blocks=4000)
    liars, honest = HOLDERS[:-2], HOLDERS[-2:]
    lost = [-gain(market, suri) // LOCK for suri in liars]
    assert sum(lost) >= 1
    assert market.slashes(name) == {account("//Mallory"): lock}
    assert gain(market, "//Verifier1") > 0
    assert all(gain(market, suri) > -FEES for suri in honest)
    assert not [demand for _, demand in disputes.DEMANDS.items(market.chain.chain.state) if demand.open]


def test_a_holder_that_refuses_a_chunk_loses_its_seats_lock_though_it_has_the_blob(market: Market) -> None:
    market.holder(HOLDERS[0], "deaf")
    for suri in HOLDERS[1:4]:
        market.holder(suri)
    name = market.submit(tiny_task())
    market.run(lambda: len([seat for seat in placement_of(market, name).seats if seat.signed]) == 4)
    for suri in HOLDERS[:4]:
        market.chain.chain.submit("//Whistle", blobs.ChallengeChunk(name, account(suri), 0, 0))
    market.run(lambda: gain(market, HOLDERS[0]) < -LOCK // 2)
    assert gain(market, HOLDERS[0]) < -LOCK + FEES
    assert gain(market, "//Whistle") > LOCK // 2 - 3 * BOND_OF_CHALLENGE - FEES
    assert all(gain(market, suri) > -FEES for suri in HOLDERS[1:4])
    assert placement_of(market, name).status == "placed", "three true receipts are left"


BOND_OF_CHALLENGE = 10**8


def placement_of(market: Market, name: bytes) -> blobs.Placement:
    found = market.chain.read(blobs.PLACEMENTS, name)
    assert isinstance(found, blobs.Placement)
    return found


def test_without_its_data_no_task_is_assigned_and_the_submitter_pays_only_the_listing_fee(market: Market) -> None:
    for suri in HOLDERS:
        market.holder(suri)
    market.solver("//Solver1")
    before = market.wealth(SUBMITTER)
    name = market.submit(tiny_task())
    market.chain.blobs.clear()
    assert not market.play(lambda: market.task(name).status != "pooled", 3 * BLOBS["placement_blocks"])
    market.chain.chain.submit(SUBMITTER, tasks.Cancel(name))
    task = market.run_until(name, "cancelled")
    assert task.attempt == 0
    assert before - market.wealth(SUBMITTER) < task.estimate.listing_fee + FEES
    assert gain(market, "//Solver1") > -FEES
