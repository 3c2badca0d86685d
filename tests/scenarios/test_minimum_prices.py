"""However small a task is, nobody who does its work honestly pays more for the calls than it earns."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from solvent.bench.market.harness.client import order_as_client
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.runtime.codec import encode
from solvent.runtime.codec import replace as changed
from solvent.runtime.pallets import system, tasks, transaction_payment
from solvent.runtime.pallets.tasks.minimum_prices import least_limit
from solvent.runtime.parameters import TOKEN
from tests.scenarios.market import SUBMITTER, Market
from tests.scenarios.tiny import TinyTask, program_bytes, tiny_task
from tests.support.chain import account


def with_fair_limit(market: Market, tiny: TinyTask) -> TinyTask:
    """The task with the limit that submitters' programs set."""
    parameters = market.chain.read(system.PARAMETERS)
    programs = program_bytes(tiny.program), program_bytes(tiny.init_program)
    _, estimate = tasks.validate_submission(encode(tiny.spec), *programs, parameters.market)
    limit = least_limit(estimate, parameters.fees, market.chain.read(transaction_payment.MULTIPLIER))
    assert limit > tiny.spec.price_limit
    return replace(tiny, spec=changed(tiny.spec, price_limit=limit))


def test_solver_and_verifier_of_a_tiny_task_earn_more_than_their_calls_cost(tmp_path: Path) -> None:
    market = Market(tmp_path)
    people = {"//Verifier1": market.verifier("//Verifier1"), "//Solver1": market.solver("//Solver1")}
    for worker in people.values():
        worker.turn()  # it declares its version, which is a cost of registering and not of the job
    before = {suri: worker.session.metrics.fees for suri, worker in people.items()}
    name = market.submit(with_fair_limit(market, tiny_task(audits=1)))
    task = market.run_until(name, "settled")
    for suri, worker in people.items():
        earned = sum(one.amount for one in task.payments if one.account == account(suri))
        paid = worker.session.metrics.fees - before[suri]
        assert 0 < paid < earned, (suri, paid, earned)
    spent = task.estimate.escrow - sum(one.amount for one in task.payments if one.account == account(SUBMITTER))
    assert spent < TOKEN // 15, "some hundredths of a token in all"


TINY = TaskTerms(price_limit=1)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["sampled"])
@pytest.mark.parametrize(
    "terms",
    [
        TINY,
        TINY._replace(audits=1),
        TINY._replace(full_audit=True, segments=40, audits=6),
        TINY._replace(mode=tasks.TOLERANT),
    ],
    ids=["sampled", "one segment", "full", "tolerant"],
)
def test_a_verifier_with_a_proxy_key_earns_its_fees_at_the_default_limit(terms: TaskTerms) -> None:
    people = dict.fromkeys((SUBMITTER, "//Solver", "//Verifier"), 100_000 * TOKEN)
    with PalletMarket(Rules.of(system.RULES_VERSION), "testnet", people, faster=20) as market:
        market.use_proxy("//Verifier", cap=50_000 * TOKEN)
        market.solver("//Solver", price=1, bond=1_000 * TOKEN)
        metrics = market.verifier("//Verifier", price=1, bond=1_000 * TOKEN).session.metrics
        market.play(lambda: False, 5)
        order, _ = order_as_client(market, SUBMITTER, terms)
        market.publish(order)
        market.step([(SUBMITTER, call) for call in order.calls])
        market.run_to_status(order.task, "training", "proved")
        before = metrics.fees, len(market.task(order.task).payments)
        payments = market.run_to_status(order.task, "settled").payments[before[1] :]
    paid = metrics.fees - before[0]
    earned = sum(payment.amount for payment in payments if payment.account == account("//Verifier"))
    assert 0 < paid < earned < 2 * paid
