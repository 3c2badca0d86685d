"""Solvers that lose a dispute on purpose to ruin the verifiers that passed their claim, or to spare them."""

from __future__ import annotations

from collections.abc import Iterator
from copy import copy

import pytest

from solvent.ml.dispute.defender import Defender
from solvent.runtime.pallets import proofs
from tests.runtime.dispute.dispute_market import ALICE, CHEAT, HONEST, DisputeMarket, run
from tests.runtime.market import referee
from tests.runtime.market.market import WHISTLEBLOWERS, Market
from tests.support.chain import account


def fall_silent(dispute_market: DisputeMarket) -> None:
    """The solver says nothing until its clock is empty."""
    dispute_market.skip(dispute_market.dispute().deadline - dispute_market.number + 2)
    assert dispute_market.dispute().status == "challenger_won"
    dispute_market.skip(1)


def statuses(dispute_market: Market) -> set[str]:
    return {audit.status for audit in dispute_market.board.audits}


def test_a_solver_that_stops_responding_about_a_true_claim_ruins_no_verifier() -> None:
    dispute_market = DisputeMarket(HONEST)
    verifiers, lock = dispute_market.auditors(), dispute_market.record.estimate.solver_lock
    before = {suri: dispute_market.owned(suri) for suri in verifiers}
    dispute_market.open(ALICE)
    fall_silent(dispute_market)
    assert statuses(dispute_market) == {"voided"}
    for suri in verifiers:
        paid = dispute_market.audit(suri).gas * dispute_market.spec.price_limit
        assert dispute_market.owned(suri) == before[suri] + paid > before[suri], "out of the solver's stake"
        assert (dispute_market.worker(suri).locked, dispute_market.worker(suri).faults) == (0, 0)
        assert account(suri) not in dispute_market.record.excluded, "it may audit the next proof"
    assert dispute_market.owned(dispute_market.accused) < dispute_market.rich[dispute_market.accused] - lock + 10**9
    assert [(one.role, one.amount) for one in dispute_market.record.slashes] == [("solver", lock)]
    assert {one.role for one in dispute_market.record.payments} == {"audit_repaid"}
    dispute_market.to_window()
    assert statuses(dispute_market) == {"passed"}


def test_silence_costs_a_cheat_its_whole_lock_and_more_than_the_task_could_have_paid_to_it_and_a_helper() -> None:
    dispute_market = DisputeMarket(CHEAT)
    estimate = dispute_market.record.estimate
    dispute_market.open(ALICE)
    fall_silent(dispute_market)
    loss = estimate.solver_lock - dispute_market.record.payments[0].amount
    everything = estimate.solver_fee + dispute_market.spec.verifiers * estimate.verifier_fee
    assert estimate.solver_lock >= 2 * everything
    assert loss >= everything, "even if the challenger is the solver's own sock puppet"


class ThrownDisputeMarket(DisputeMarket):
    """A solver that has trained honestly, and in the dispute lies about the first of the segment's two steps."""

    def defender(self) -> Defender:
        tracer = copy(run(CHEAT)[1][2])
        start, middle, _ = tracer.state_roots()
        tracer.state_roots = lambda: (start, middle, self.checkpoints()[2])  # type: ignore[method-assign]
        return Defender(tracer)


def test_a_solver_that_throws_a_dispute_about_a_true_claim_ruins_no_verifier() -> None:
    dispute_market = ThrownDisputeMarket(HONEST)
    before = {suri: dispute_market.owned(suri) for suri in dispute_market.auditors()}
    dispute_market.open(ALICE)
    dispute_market.play()
    dispute_market.skip(1)
    loss = proofs.LOSSES.get(
        dispute_market.state, proofs.LossKey(dispute_market.task, 1, account(dispute_market.accused))
    )
    assert loss is not None
    assert loss.refuted == (2,), "the chain has computed that the solver was wrong"
    assert [one.role for one in dispute_market.record.slashes] == ["solver"]
    for suri, owned in before.items():
        assert dispute_market.owned(suri) == owned + dispute_market.audit(suri).gas * dispute_market.spec.price_limit


@pytest.fixture
def _referee() -> Iterator[None]:
    with referee.registered():
        yield


@pytest.mark.usefixtures("_referee")
def test_all_verifiers_are_repaid_after_silence_whether_they_replayed_the_segment_or_not() -> None:
    market = Market(solvers=2).to_window()
    drawn = [market.segments(suri) for suri in market.auditors()]
    segment = next(k for k in range(1, 5) if k not in drawn[0])
    passed = [suri for suri in market.auditors() if segment in market.segments(suri)]
    others = [suri for suri in market.auditors() if segment not in market.segments(suri)]
    wage = {suri: market.audit(suri).gas * market.spec.price_limit for suri in (*passed, *others)}
    before = {suri: market.owned(suri) for suri in (*passed, *others)}
    anna = WHISTLEBLOWERS[0]
    market.submit(anna, referee.Open(market.task, segment))
    market.submit("//Alice", referee.Win(market.task, segment, account(anna), by_silence=True))
    market.skip(1)
    (voided,) = market.events(proofs.ProofVoided)
    assert voided.slashed == market.record.estimate.solver_lock
    for suri in others:
        assert market.owned(suri) == before[suri] + wage[suri]
        assert market.audit(suri).status == "passed"
    for suri in passed:
        assert market.owned(suri) == before[suri] + wage[suri]
        assert market.audit(suri).status == "voided"
