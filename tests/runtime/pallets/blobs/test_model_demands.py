"""Demands for the final state of a task from before runtime version 8, whose model the chain does not place: who may
make one, what it costs, and how long it keeps the window open."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.runtime.codec import replace
from solvent.runtime.pallets import balances, blobs, disputes, proofs, system, tasks, workers
from solvent.runtime.pallets.disputes.storage import StateDelivered, StateRejected, StateWithheld
from solvent.runtime.pallets.tasks import calls
from solvent.runtime.parameters import MAINNET, TOKEN
from tests.runtime.market.market import SALT, SUBMITTER
from tests.runtime.pallets.blobs.withholding_markets import (
    OUTSIDER,
    PrivateWithholdingMarket,
    WithholdingMarket,
    tensor,
)
from tests.support.chain import account

FINAL = 5


@pytest.fixture(autouse=True)
def _without_placed_models(monkeypatch: pytest.MonkeyPatch) -> None:
    """Submit as earlier versions did, which neither priced nor stored a model."""
    monkeypatch.setattr(calls, "price_model", lambda *_: 0)
    monkeypatch.setattr(calls, "store_model", lambda *_: None)


def to_window(market: WithholdingMarket, rules: int = 4) -> WithholdingMarket:
    market.to_placed().to_window()
    market.submit(market.solver, workers.Declare("solver", rules))
    return market


def demand(market: WithholdingMarket, who: str = SUBMITTER, segment: int = FINAL) -> int:
    return market.pay_for_demand(who, disputes.DemandState(market.task, segment, b""))


def deliver(market: WithholdingMarket, segment: int = FINAL) -> int:
    fee = market.submit(market.solver, market.answer_demand(segment)).fee
    market.sign_state(segment)
    market.until_event(StateDelivered)
    return int(fee)


def fetching(market: WithholdingMarket) -> int:
    return blobs.compute_time(market.state, [blobs.Item(bytes(32), 16)])


def test_a_solver_that_does_not_deliver_the_model_is_slashed_and_the_submitter_wins_nothing() -> None:
    market = to_window(WithholdingMarket())
    solver, stake = market.solver, market.stake(market.solver)
    before, escrow = {who: market.owned(who) for who in (solver, SUBMITTER)}, market.record.escrow
    fee = demand(market)
    market.until_event(StateWithheld)
    voided = market.until_void()
    assert (voided.slashed, voided.share, market.record.status) == (stake, 0, "pooled")
    assert market.owned(solver) == before[solver] - stake
    assert (market.owned(SUBMITTER), market.record.escrow) == (before[SUBMITTER] - fee, escrow)


@pytest.mark.parametrize("who", [SUBMITTER, OUTSIDER])
def test_a_solver_of_an_earlier_release_goes_unpaid_but_keeps_its_stake(who: str) -> None:
    """Also on a network with holders, where it knows of demands for every other state."""
    market = to_window(WithholdingMarket(), rules=2)
    solver, before = market.solver, market.owned(market.solver)
    demand(market, who)
    market.until_event(StateWithheld)
    assert (market.until_void().slashed, market.owned(solver), market.record.status) == (0, before, "pooled")


def test_a_needless_demand_is_paid_by_the_submitter_and_costs_the_solver_nothing() -> None:
    market = to_window(WithholdingMarket())
    solver, before = market.solver, {who: market.owned(who) for who in (market.solver, SUBMITTER)}
    fee, name = demand(market), market.record_of(FINAL).placement
    price = balances.held(market.state, account(SUBMITTER), disputes.demand_reason(name))
    seat = blobs.parameters(market.state).price
    assert price == market.record.estimate.listing_fee + 2 * seat
    assert deliver(market) == 0
    assert market.owned(SUBMITTER) == before[SUBMITTER] - fee - price
    assert market.owned(solver) == before[solver] + seat, "repaid, and no gain from withholding"
    market.reject(SUBMITTER, tasks.Cancel(market.task), "WrongStatus")
    market.until("settled")
    assert (market.record.attempt, market.record.slashes) == (1, ())
    assert market.owned(solver) > before[solver] + market.record.estimate.gas * market.record.price


def test_a_vote_on_the_listing_fee_does_not_change_the_price_of_a_running_tasks_model() -> None:
    market = to_window(WithholdingMarket())
    state = market.state
    tasks.change_market(state, replace(workers.parameters(state), listing_fee=100 * TOKEN))
    market.backend.apply(state.changes())
    demand(market)
    reason = disputes.demand_reason(market.record_of(FINAL).placement)
    seat = blobs.parameters(market.state).price
    assert balances.held(market.state, account(SUBMITTER), reason) == market.record.estimate.listing_fee + 2 * seat


@pytest.mark.parametrize(("fee", "price"), [(2, 1), (60, 3), (1_000, 5)])
def test_on_mainnet_a_model_costs_a_twentieth_of_fee_or_bond_and_at_least_a_listing_fee(fee: int, price: int) -> None:
    task = WithholdingMarket().to_pooled().record
    estimate = replace(task.estimate, solver_fee=fee * TOKEN, listing_fee=MAINNET.market.listing_fee)
    task = replace(task, estimate=estimate)
    assert disputes.compute_delivery_price(MAINNET, task, pot=10_000) == price * TOKEN + 2_000


@pytest.mark.parametrize("who", [SUBMITTER, OUTSIDER])
def test_a_demand_in_the_last_block_leaves_the_time_to_fetch_the_model_and_no_more(who: str) -> None:
    market = to_window(WithholdingMarket())
    market.skip(market.board.window - market.number - 2)
    demand(market, who)
    deliver(market)
    assert (market.board.phase, market.board.window) == ("window", system.CLOCK.get(market.state) + fetching(market))


def test_a_demand_of_the_solvers_accomplice_that_ends_later_does_not_take_that_time_away() -> None:
    market = to_window(WithholdingMarket(placement_blocks=30, answer_blocks=30))
    market.skip(market.board.window - market.number - 3)
    demand(market, OUTSIDER, 2)
    demand(market)
    deliver(market)
    promised = system.CLOCK.get(market.state) + fetching(market)
    market.skip(1)
    deliver(market, 2)
    assert (market.board.disputes, market.board.phase) == (0, "window")
    assert market.board.window >= promised


def test_the_model_is_demanded_of_holders_once_and_of_validators_once() -> None:
    market = to_window(WithholdingMarket())
    call = disputes.DemandState(market.task, FINAL, b"")
    demand(market)
    market.reject(SUBMITTER, call, "AlreadyDemanded")
    deliver(market)
    demand(market)
    market.submit(market.solver, market.answer_demand(FINAL))
    name = market.record_of(FINAL).placement
    (validator,) = blobs.asked_validators(market.state, name)
    assert validator.account == account("//Alice")
    market.submit("//Alice", blobs.SignReceipt(name))
    market.until_event(StateDelivered)
    market.reject(SUBMITTER, call, "AlreadyDemanded")
    market.until("settled")


def test_the_submitters_verifier_cannot_make_the_solver_pay_for_the_model() -> None:
    market = WithholdingMarket()
    verifier = market.to_drawn()
    market.reject(verifier, replace(market.demand(verifier), segment=FINAL), "RoleConflict")


@pytest.mark.extended
@pytest.mark.thorough
def test_the_submitter_challenges_a_false_last_segment_that_nobody_audited() -> None:
    market = to_window(WithholdingMarket())
    last, stake = FINAL - 1, market.stake(market.solver)
    demand(market, segment=last)
    deliver(market, last)
    hidden = disputes.commitment_of(market.task, last, SALT, account(SUBMITTER))
    market.submit(SUBMITTER, disputes.Commit(market.task, hidden))
    market.until_event(proofs.HearingBegan)
    market.submit(SUBMITTER, disputes.Reveal(0, last, SALT))
    voided = market.until_event(proofs.ProofVoided, 2_000)
    assert (voided.slashed, voided.challengers, voided.share) == (stake, (account(SUBMITTER),), 0)


class PrivateModel(PrivateWithholdingMarket):
    """A private task in the last blocks of its window, whose submitter has demanded the model. Mutable."""

    def __init__(self, content: bytes, **changes: Any) -> None:
        super().__init__(**changes)
        for one in self.auditors("opened"):
            self.give_verdict(one)
        self.skip(self.board.window - self.number - 2)
        self.segment = FINAL
        demand(self)
        self.sealed = self.seal(content)
        self.submit(self.solver, self.place(self.sealed))
        self.sign_state(FINAL)
        self.until_event(StateDelivered)


def test_a_ciphertext_that_is_not_the_model_loses_even_at_the_end_of_the_window() -> None:
    market = PrivateModel(tensor(0))
    stake = market.stake(market.solver)
    market.skip(fetching(market) - 2)
    market.submit(SUBMITTER, market.reject_state(market.sealed))
    assert market.events(StateRejected)
    voided = market.until_void()
    assert (voided.slashed, voided.share) == (stake, stake // 2)


def test_a_submitter_cannot_reject_the_true_model() -> None:
    market = PrivateModel(tensor(FINAL - 1))
    market.reject(SUBMITTER, market.reject_state(market.sealed), "NothingWrong")
    market.until("settled")
    assert not market.record.slashes
