"""Workers who have put all they have into their bonds can do every duty, and still pay where they are wrong."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, blobs, disputes, workers
from solvent.runtime.pallets.disputes.storage import DisputeDecided, StateDelivered
from solvent.runtime.pallets.workers.storage import RESERVED
from tests.runtime.market import referee
from tests.runtime.market.market import BOND, SUBMITTER, TOKEN, Market
from tests.runtime.market.tolerant import Tolerant
from tests.runtime.pallets.blobs.withholding_markets import WithholdingMarket
from tests.support.chain import account


@pytest.fixture(autouse=True)
def with_referee() -> Iterator[None]:
    with referee.registered():
        yield


def spend(market: Market, suri: str, keep: int = TOKEN // 2) -> None:
    """Keep what fees take."""
    rest = balances.spendable(market.state, account(suri)) - keep
    market.submit(suri, balances.Transfer(account("//Alice"), rest))


def context(market: Market) -> Context:
    return Context(market.state, market.number, market.number, bytes(32), bytes(32))


def commit_bond(market: Market, suri: str, spare: int = 0) -> None:
    """Let another job lock all of a bond but that."""
    worker, ctx = market.worker(suri), context(market)
    workers.lock(ctx, worker.account, worker.role, bytes(32), worker.bond - worker.locked - spare)
    market._commit(ctx.state.changes())


def disputing() -> tuple[Market, str]:
    """A verifier without money has failed two segments, and disputes the first."""
    market = Market(verdict_blocks=40).to_opened()
    verifier = market.auditors()[0]
    first, second = market.segments(verifier)[-2:]
    spend(market, verifier)
    market.give_verdict(verifier, first, second)
    opening = disputes.Open(market.task, first)
    assert disputes.PALLET.call_of(opening).is_operational(market.state, account(verifier), opening)
    market.submit(verifier, opening)
    market.reject(verifier, disputes.Open(market.task, second), "InsufficientBalance")
    return market, verifier


def test_a_verifier_that_is_right_needs_no_money_to_prove_it() -> None:
    market, verifier = disputing()
    before, stake = market.owned(verifier), market.record.estimate.solver_lock
    market.submit(SUBMITTER, referee.Decide(0, "challenger", "wrong_result"))
    market.until("pooled")
    assert market.worker(verifier).bond == BOND
    assert market.owned(verifier) >= before + stake // 2


def test_a_verifiers_bond_is_held_when_the_dispute_opens_and_a_winner_gets_its_reserve_back() -> None:
    market, verifier = disputing()
    job = (account(verifier), market.task)
    bond = disputes.require_open(market.state, 0)[0].bond
    assert balances.held(market.state, account(verifier), disputes.bond_reason(0)) == bond
    assert market.worker(verifier).bond == BOND - bond
    reserve_left = RESERVED.get(market.state, job)
    market.submit(SUBMITTER, referee.Decide(0, "challenger", "silence"))
    assert RESERVED.get(market.state, job) == reserve_left + bond
    assert market.worker(verifier).bond == BOND


def test_a_verifier_that_is_wrong_pays_the_whole_dispute_though_other_jobs_lock_the_rest_of_its_bond() -> None:
    market, verifier = disputing()
    commit_bond(market, verifier)
    bond, before = disputes.require_open(market.state, 0)[0].bond, market.owned(market.solver)
    market.submit(SUBMITTER, referee.Decide(0, "defender", "operand_confirmed"))
    (decided,) = market.events(DisputeDecided)
    assert decided.bond == bond
    assert market.worker(verifier).bond == BOND - bond - market.record.estimate.verifier_lock
    assert market.owned(market.solver) - before == bond - disputes.parameters(market.state).bond // 2


def test_a_verifier_that_wrongly_fails_a_tolerant_initialisation_pays_the_whole_dispute() -> None:
    market = Tolerant()
    market.to_opened()
    verifier = market.auditors()[0]
    spend(market, verifier)
    commit_bond(market, verifier)
    market.submit(verifier, market.verdict(verifier, 0))
    market.submit(verifier, disputes.Open(market.task, 0))
    bond, before = disputes.require_open(market.state, 0)[0].bond, market.owned(market.solver)
    market.submit(SUBMITTER, referee.Decide(0, "defender", "operand_confirmed"))
    assert market.owned(market.solver) - before == bond - disputes.parameters(market.state).bond // 2


@pytest.mark.parametrize("spare", [50 * TOKEN, 1_000, 0])
def test_in_a_job_without_a_reserve_a_verifier_pays_as_far_as_its_bond_backs_no_job(spare: int) -> None:
    """As in jobs that were given under version 1 of the rules."""
    market = Market(verdict_blocks=40).to_opened()
    verifier = market.auditors()[0]
    segment = market.segments(verifier)[-1]
    spend(market, verifier)
    ctx = context(market)
    workers.unlock_reserve(ctx, account(verifier), market.task, BOND)
    market._commit(ctx.state.changes())
    commit_bond(market, verifier, spare)
    market.give_verdict(verifier, segment)
    market.submit(verifier, disputes.Open(market.task, segment))
    bond, before = disputes.require_open(market.state, 0)[0].bond, market.owned(market.solver)
    market.submit(SUBMITTER, referee.Decide(0, "defender", "operand_confirmed"))
    (decided,) = market.events(DisputeDecided)
    assert decided.bond == min(bond, spare)
    assert market.worker(verifier).bond == BOND - decided.bond - market.record.estimate.verifier_lock
    assert market.owned(market.solver) - before == min(bond - disputes.parameters(market.state).bond // 2, spare)


def test_an_accused_solver_defends_itself_without_money_in_one_dispute_at_a_time() -> None:
    market = Tolerant()
    market.to_drawn()
    verifier, bond = market.auditors()[0], market.worker(market.solver).bond
    spend(market, market.solver)
    segment = market.accuse(verifier)
    market.submit(market.solver, market.contest(verifier, segment))
    market.reject(market.solver, market.contest(verifier, segment, 1), "InsufficientBalance")
    market.submit(SUBMITTER, referee.Decide(0, "challenger", "silence"))
    market.skip(2)
    assert market.worker(market.solver).bond == bond
    assert market.worker(verifier).slashed == market.record.estimate.verifier_lock


def test_an_accused_solver_that_is_wrong_pays_the_whole_dispute_out_of_its_reserve() -> None:
    market = Tolerant()
    market.to_drawn()
    solver, verifier = market.solver, market.auditors()[0]
    spend(market, solver)
    commit_bond(market, solver)
    market.submit(solver, market.contest(verifier, market.accuse(verifier)))
    bond = disputes.require_open(market.state, 0)[0].bond
    market.submit(SUBMITTER, referee.Decide(0, "defender", "operand_confirmed"))
    assert [decided.bond for decided in market.events(DisputeDecided)] == [bond]


def test_a_solver_without_money_places_a_state_and_its_reserve_pays_the_holders_in_full() -> None:
    market = WithholdingMarket(price=TOKEN // 400)
    verifier = market.to_drawn()
    segment = market.drawn(verifier)
    spend(market, market.solver, keep=TOKEN // 25)
    commit_bond(market, market.solver)
    market.submit(verifier, market.demand(verifier))
    market.submit(market.solver, market.answer_demand(segment))
    market.sign_state(segment)
    placement = blobs.PLACEMENTS.get(market.state, market.until_event(StateDelivered).placement)
    assert placement is not None
    assert (placement.pay, market.worker(market.solver).bond) == (TOKEN // 400, BOND - placement.pot)
