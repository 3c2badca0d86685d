"""Workers turn down what they cannot do: it costs them nothing, and the submitter the listing fee at most."""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.pallets import profiles, proofs, tasks, workers
from tests.runtime.market.market import SOLVERS, SPEC, SUBMITTER, VERIFIERS, Market
from tests.runtime.market.tolerant import Tolerant
from tests.runtime.pallets.blobs.holder_market import HolderMarket
from tests.support.chain import account


def test_solvers_decline_a_task_whose_data_nobody_has() -> None:
    market = Market(solvers=5, verifiers=3).to_pooled()
    before = {suri: market.owned(suri) for suri in (SUBMITTER, *SOLVERS[:5])}
    fees = dict.fromkeys(before, 0)
    for _ in range(5):
        market.until("assigned")
        solver = market.solver
        fees[solver] += market.submit(solver, tasks.Decline(market.task)).fee
        assert (market.worker(solver).locked, market.worker(solver).faults) == (0, 0)
    assert (market.record.attempt, len(market.record.excluded)) == (0, 5)
    market.until("expired")
    lost = {suri: units - market.owned(suri) for suri, units in before.items()}
    assert lost == {**fees, SUBMITTER: market.record.estimate.listing_fee}


def test_only_the_drawn_worker_declines_and_only_before_it_accepts() -> None:
    market = Market(solvers=2).to_assigned()
    other = next(suri for suri in SOLVERS[:2] if suri != market.solver)
    market.reject(other, tasks.Decline(market.task), "NotTheSolver")
    market.submit(market.solver, tasks.Accept(market.task))
    market.reject(market.solver, tasks.Decline(market.task), "WrongStatus")
    market = Market(verifiers=3).to_opened()
    market.reject(market.auditors()[0], proofs.Decline(market.task), "WrongAuditStatus")
    market.reject(VERIFIERS[5], proofs.Decline(market.task), "NotTheVerifier")


def test_a_verifier_that_declines_an_audit_is_replaced_and_keeps_its_bond() -> None:
    market = Market(verifiers=3, spec=replace(SPEC, verifiers=1)).to_auditing()
    (first,) = market.auditors()
    market.submit(first, proofs.Decline(market.task))
    assert (market.worker(first).locked, market.worker(first).faults) == (0, 0)
    market.skip(1)
    (second,) = market.auditors("drawn")
    assert second != first


def test_a_verifier_declines_to_profile_a_task_and_another_one_does() -> None:
    market = Tolerant().to_sought()
    while market.record.deadline:
        market.skip(1)
    first = market.profiler
    market.submit(first, profiles.Decline(market.task))
    assert (market.worker(first).locked, market.worker(first).faults) == (0, 0)
    while market.record.deadline:
        market.skip(1)
    assert market.profiler != first


def test_a_task_ends_after_too_many_declines() -> None:
    market = Market(solvers=2).to_assigned()
    crowd = tuple(bytes([number]) * 32 for number in range(64))
    state = market.state
    tasks.TASKS.put(state, market.task, replace(market.record, reviewers=crowd))
    market._commit(state.changes())
    market.submit(market.solver, tasks.Decline(market.task))
    assert market.record.status == "expired"
    assert workers.locked(market.state, account(market.solver), market.task) == 0


def test_unresponsive_rivals_do_not_use_up_the_attempts_of_a_task_whose_data_are_held() -> None:
    """Holders have the data, so that there is nobody else at fault. Each rival loses a part of its fee."""
    market = HolderMarket(solvers=5).to_placed()
    silent = set[str]()
    for _ in range(4):
        market.until("assigned")
        silent.add(market.solver)
        market.until("pooled")
    assert {slash.account for slash in market.record.slashes} == {account(suri) for suri in silent}
    market.to_training()
    assert market.solver not in silent
    assert market.record.attempt == 1
