"""All that a job can cost a worker is locked when the job is given."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import replace
from solvent.runtime.pallets import blobs, disputes, tasks, workers
from solvent.runtime.pallets.tasks.reserves import reserves_of
from tests.runtime.market.market import SPEC, SUBMITTER, TOKEN, VERIFIERS, Market
from tests.runtime.market.tolerant import Tolerant
from tests.runtime.pallets.blobs.withholding_markets import WithholdingMarket


def maximum_dispute_cost(market: Market) -> int:
    gas = tasks.replayed_gas(market.spec, market.record.estimate, (1,))
    return disputes.compute_bond(market.state, gas * market.spec.price_limit)


def reserve(market: Market, suri: str) -> int:
    return market.worker(suri).locked - market.stake(suri)


def test_verifiers_of_an_exact_task_reserve_a_dispute_until_it_is_settled() -> None:
    market = Market().to_window()
    verifiers = market.auditors()
    assert [reserve(market, one) for one in (market.solver, *verifiers)] == [0, *2 * [maximum_dispute_cost(market)]]
    market.until("settled")
    assert [market.worker(one).locked for one in verifiers] == [0, 0]
    assert not list(workers.RESERVED.items(market.state))


def test_in_a_tolerant_task_the_solver_reserves_one_against_each_verifier_and_these_one_for_the_start() -> None:
    market = Tolerant()
    market.to_drawn()
    first = disputes.compute_bond(market.state, market.spec.price_limit)  # the initialisation is one unit of gas
    assert reserve(market, market.solver) == 2 * maximum_dispute_cost(market)
    assert [reserve(market, one) for one in market.auditors()] == [first, first]


def test_where_states_can_be_demanded_the_solver_reserves_the_pay_of_their_holders() -> None:
    market = WithholdingMarket()
    market.to_drawn()
    pot = blobs.compute_pot(market.state, [blobs.Item(bytes(32), 16)])
    assert reserve(market, market.solver) == tasks.segment_count(market.spec) * pot > 0


@pytest.mark.parametrize(("lacking", "status"), [(0, "assigned"), (1, "pooled")])
def test_a_task_is_not_trained_if_no_verifier_has_the_stake_and_reserve_for_it(lacking: int, status: str) -> None:
    market = Market(verifiers=0, spec=replace(SPEC, verifiers=1, price_limit=200_000_000))
    market.submit(SUBMITTER, market.submission())
    bond = market.record.estimate.verifier_lock + maximum_dispute_cost(market) - lacking
    market.submit(VERIFIERS[0], workers.Register("verifier", bond, 1, 8))
    market.skip(4)
    assert market.record.status == status


def test_a_task_whose_states_could_cost_the_solver_more_than_it_pays_is_refused_with_the_limit_that_does() -> None:
    """Else its submitter's own verifiers demand them all, and its own holders are paid by an honest solver."""
    market = WithholdingMarket(price=TOKEN // 100)
    refusal = market.reject(SUBMITTER, market.submission(), "InvalidSpec")
    market.spec = replace(market.spec, price_limit=int(refusal.error.message.split()[-1].replace(",", "")))
    market.submit(SUBMITTER, market.submission())


def test_a_solver_is_paid_what_the_demands_of_its_verifiers_can_cost_it_however_little_solvers_ask() -> None:
    market = WithholdingMarket(solvers=8, price=TOKEN // 100)
    market.spec = replace(market.spec, price_limit=100_000_000)
    market.task = tasks.compute_task_id(market.spec)
    market.to_placed().to_assigned()
    demands, task = reserves_of(market.state, market.record).demands, market.record
    assert demands == 4 * blobs.compute_pot(market.state, [blobs.Item(bytes(32), 16)])
    assert demands < task.estimate.gas * task.price < 1.05 * demands
