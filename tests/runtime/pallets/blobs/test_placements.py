"""Committees, receipts and deadlines: how data become available, and what a task does while they are not."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.runtime.commitments import state_tree
from solvent.runtime.pallets import balances, blobs, disputes, proofs, tasks
from solvent.runtime.pallets.blobs.storage import POOL, CommitteeDrawn, Placed
from tests.runtime.market.market import SUBMITTER, Market, submission
from tests.runtime.pallets.blobs.holder_market import BOND, DATA, HOLDERS, LOCK, HolderMarket
from tests.support.chain import account


@pytest.fixture
def market() -> HolderMarket:
    return HolderMarket()


def test_no_solver_is_drawn_before_three_holders_signed_for_the_data(market: HolderMarket) -> None:
    market.to_asked()
    assert len(market.asked) == 5
    market.confirm(*market.asked[:2])
    market.skip(1)
    assert (market.record.status, market.placement.status) == ("pooled", "placing")
    market.confirm(market.asked[0])
    assert market.events(Placed) == [Placed(market.task)]
    market.until("assigned")


def test_tasks_proceed_without_a_placement_if_none_is_required() -> None:
    market = Market()
    _, placed = market.author((SUBMITTER, submission()), (SUBMITTER, tasks.PlaceData(market.task, 100)))
    assert placed.error.code == "AvailabilityOff"
    market.until("assigned")


def test_a_committee_shrinks_to_the_available_holders_but_not_below_the_required_receipts() -> None:
    few = HolderMarket(holders=4).to_asked()
    assert len(few.asked) == 4
    none = HolderMarket(holders=2).to_pooled()
    none.reject(SUBMITTER, tasks.PlaceData(none.task, len(DATA)), "NotEnoughHolders")


def test_a_second_committee_is_drawn_from_other_holders_and_receipts_add_up() -> None:
    market = HolderMarket(holders=7)
    market.to_asked()
    first = market.asked
    market.confirm(first[0], first[1])
    while market.placement.committees == 1:
        market.skip(1)
    assert market.signed == first[:2]
    assert not set(market.asked) & set(first[:2])
    assert all(market.holder(suri).seats == 0 for suri in first[2:] if suri not in market.asked)
    market.confirm(market.asked[0])
    assert market.placement.status == "placed"


def test_data_that_two_committees_did_not_get_go_to_the_validators_and_the_task_goes_on(market: HolderMarket) -> None:
    market.to_asked()
    market.confirm(*market.asked[:2])
    market.skip(40)
    assert (market.record.status, market.placement.status) == ("pooled", "placing")
    assert all((market.holder(suri).seats, market.holder(suri).bond) == (0, BOND) for suri in market.holders)
    market.confirm("//Alice")
    market.until("assigned", blocks=3)


def test_a_model_goes_to_the_holders_that_reserved_room_for_it(market: HolderMarket) -> None:
    market.places_models = True
    market.to_placed().to_training()
    tensor = bytes([5]) * 32
    checkpoints = (*market.checkpoints()[:-1], state_tree([("w", "f32", (4,), tensor)]).root)
    market.submit(market.solver, proofs.RegisterProof(market.task, checkpoints, (), bytes(32)))
    market.submit(market.solver, disputes.PlaceState(market.task, len(checkpoints), (tensor,)))
    [drawn] = market.events(CommitteeDrawn)
    assert drawn.committee == tuple(map(account, market.signed))
    assert blobs.KEEPING.get(market.state, drawn.placement) == blobs.Keeping(room=0, within=market.task)


def test_holders_are_paid_when_the_task_is_over_and_the_rest_of_the_deposit_is_refunded(market: HolderMarket) -> None:
    market.to_placed()
    pot, pay, signed = market.placement.pot, market.placement.pay, market.signed
    assert balances.held(market.state, account(SUBMITTER), blobs.pot_reason(market.task)) == pot == 10 * pay
    owned = {suri: market.owned(suri) for suri in market.holders}
    market.to_settled()
    for suri in market.holders:
        assert market.owned(suri) - owned[suri] == (pay if suri in signed else 0)
    assert not balances.held(market.state, account(SUBMITTER), blobs.pot_reason(market.task))


def test_a_holder_that_does_not_sign_in_time_is_released() -> None:
    market = HolderMarket(solvers=0).to_placed()
    late = market.asked
    assert len(late) == 2
    market.skip(10)
    assert (len(market.signed), market.asked) == (3, [])
    assert all(market.holder(suri).locked == 0 for suri in late)


def test_a_cancelled_task_releases_its_holders(market: HolderMarket) -> None:
    market.to_asked()
    market.submit(SUBMITTER, tasks.Cancel(market.task))
    assert all(market.holder(suri).locked == 0 for suri in market.holders)


def test_only_the_submitter_places_and_only_once(market: HolderMarket) -> None:
    market.to_pooled()
    market.reject("//Solver0", tasks.PlaceData(market.task, len(DATA)), "NotTheSubmitter")
    market.reject(SUBMITTER, tasks.PlaceData(market.task, 2**50), "PlacementTooLarge")
    market.submit(SUBMITTER, tasks.PlaceData(market.task, len(DATA)))
    market.reject(SUBMITTER, tasks.PlaceData(market.task, len(DATA)), "AlreadyPlaced")


@pytest.mark.parametrize(
    ("figures", "reason"),
    [
        (
            {"maximum_bytes": 1000},
            "the samples take 1,600 bytes in 1 tensors; holders on this network keep at most 1,000",
        ),
    ],
)
def test_no_task_is_accepted_whose_samples_nobody_could_place(figures: dict[str, int], reason: str) -> None:
    market = HolderMarket(solvers=0, **figures)
    refused = market.reject(SUBMITTER, market.submission(), "InvalidSpec")
    assert refused.error is not None
    assert refused.error.message.startswith(reason)
    elsewhere = HolderMarket(solvers=0, holders=0, **{**figures, "receipts": 0})
    assert elsewhere.to_pooled().record.status == "pooled"


def test_a_receipt_is_accepted_from_a_seat_once_and_in_time(market: HolderMarket) -> None:
    market.to_asked()
    outsider = next(suri for suri in market.holders if suri not in market.asked)
    for suri in (outsider, SUBMITTER):
        market.reject(suri, blobs.SignReceipt(market.task), "NotAsked")
    first, second = market.asked[:2]
    market.confirm(first)
    market.reject(first, blobs.SignReceipt(market.task), "NotAsked")
    market.skip(market.placement.deadline - market.number)
    market.reject(second, blobs.SignReceipt(market.task), "NotAsked")


def test_the_payer_never_sits_in_its_own_committee() -> None:
    market = HolderMarket(holders=5)
    market.author((SUBMITTER, blobs.RegisterHolder(BOND)))
    market.to_asked()
    assert SUBMITTER not in market.asked


def test_a_seat_locks_its_share_of_a_bond_and_a_holder_without_free_bond_is_not_drawn() -> None:
    market = HolderMarket(minimum_bond=LOCK, lock=BOND).to_asked()
    assert all(market.holder(suri).locked == BOND for suri in market.asked)
    assert blobs.HOLDERS.get(market.state, account(market.asked[0])) is not None
    able = [suri for suri in market.holders if suri not in market.asked]
    assert len(able) == 1


def test_a_bond_that_is_younger_than_the_randomness_is_not_drawn() -> None:
    market = HolderMarket(holders=4).to_pooled()
    market.author((SUBMITTER, tasks.PlaceData(market.task, len(DATA))))
    market.author((HOLDERS[5], blobs.RegisterHolder(BOND)))
    while market.placement.status == "drawing":
        market.skip(1)
    assert HOLDERS[5] not in market.asked


def test_a_holder_leaves_at_once_or_with_its_last_seat(market: HolderMarket) -> None:
    market.to_asked()
    idle = next(suri for suri in market.holders if suri not in market.asked)
    market.submit(idle, blobs.LeaveHolder())
    assert balances.held(market.state, account(idle), blobs.HOLDER_REASON) == 0
    busy = market.asked[0]
    market.submit(busy, blobs.LeaveHolder())
    assert market.holder(busy).bond == BOND
    market.submit(SUBMITTER, tasks.Cancel(market.task))
    assert balances.held(market.state, account(busy), blobs.HOLDER_REASON) == 0
    market.reject(busy, blobs.LeaveHolder(), "NotAHolder")


def test_bonds_below_the_minimum_and_holders_beyond_the_bound_are_refused() -> None:
    market = HolderMarket(holders=2, maximum_holders=2)
    market.reject(HOLDERS[3], blobs.RegisterHolder(BOND), "HolderRosterFull")
    market.submit(HOLDERS[0], blobs.RegisterHolder(1))
    assert market.holder(HOLDERS[0]).bond == BOND + 1
    other = HolderMarket(holders=0)
    other.reject(HOLDERS[0], blobs.RegisterHolder(BOND - 1), "HolderBondTooSmall")


def test_the_first_seat_of_a_committee_follows_the_bond_however_it_is_split() -> None:
    market = HolderMarket(holders=6, solvers=0)
    whole = HOLDERS[0]
    market.submit(whole, blobs.RegisterHolder(4 * BOND))  # now as much as the other five together
    stakes = POOL.committed(market.state, market.number)
    firsts = [next(stakes.order(beacon.to_bytes(32, "big"))).account for beacon in range(400)]
    assert 160 < firsts.count(account(whole)) < 240, "half, within four standard deviations"


def test_another_beacon_draws_another_committee() -> None:
    drawn: list[Any] = []
    for salt in range(3):
        market = HolderMarket(committee=3)
        market.skip(salt)
        drawn.append(frozenset(market.to_asked().asked))
        assert len(drawn[-1]) == 3
    assert len(set(drawn)) > 1


def test_a_holder_without_a_seat_is_evicted_for_a_larger_bond() -> None:
    market = HolderMarket(holders=6, maximum_holders=6).to_asked()
    (idle,) = set(market.holders) - set(market.asked)
    before = market.owned(idle)
    market.submit(HOLDERS[6], blobs.RegisterHolder(BOND + 1))
    assert account(idle) not in blobs.ROSTER.get(market.state)
    assert balances.free(market.state, account(idle)) == before
    market.reject(idle, blobs.RegisterHolder(BOND + 1), "HolderRosterFull")
