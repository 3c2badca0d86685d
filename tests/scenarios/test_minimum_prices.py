"""However small a task is, nobody who does its work honestly pays more for the calls than it earns."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness.client import order_as_client
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.runtime.pallets import system, tasks
from solvent.runtime.parameters import TOKEN
from tests.scenarios.market import SUBMITTER
from tests.support.chain import account

TINY = TaskTerms(price_limit=1)
WORKERS = ("//Solver", "//Verifier")


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["full"])
@pytest.mark.parametrize(
    "terms",
    [
        TINY,
        TINY._replace(audits=1),
        TINY._replace(full_audit=True, segments=40, audits=6),
        TINY._replace(full_audit=True, segments=62, audits=60, interval=40),
        TINY._replace(mode=tasks.TOLERANT),
    ],
    ids=["sampled", "one segment", "full", "many witnesses", "tolerant"],
)
def test_workers_with_proxy_keys_earn_their_fees(terms: TaskTerms) -> None:
    people = dict.fromkeys((SUBMITTER, *WORKERS), 100_000 * TOKEN)
    with PalletMarket(Rules.of(system.RULES_VERSION), "testnet", people, faster=20) as market:
        for worker in WORKERS:
            market.use_proxy(worker, cap=50_000 * TOKEN)
        solver = market.solver("//Solver", price=1, bond=1_000 * TOKEN)
        verifier = market.verifier("//Verifier", price=1, bond=1_000 * TOKEN)
        market.play(lambda: False, 5)  # they declare their versions, which is no cost of a job
        metrics = dict(zip(WORKERS, (solver.session.metrics, verifier.session.metrics), strict=True))
        before = {worker: metrics[worker].fees for worker in WORKERS}
        order, _ = order_as_client(market, SUBMITTER, terms)
        market.publish(order)
        market.step([(SUBMITTER, call) for call in order.calls])
        payments = market.run_to_status(order.task, "settled").payments

    margins = []
    for worker in WORKERS:
        paid = metrics[worker].fees - before[worker]
        earned = sum(payment.amount for payment in payments if payment.account == account(worker))
        assert 0 < paid < earned, worker
        margins.append(earned / paid)
    assert min(margins) < 2, "the limit is no higher than one of them needs"
