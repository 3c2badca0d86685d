"""Committees, receipts and deadlines: how data become available, and what a task does while they are not."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.runtime.pallets import balances, blobs, tasks
from solvent.runtime.pallets.blobs.storage import POOL, CommitteeDrawn, Placed, PlacementFailed
from tests.runtime.market.market import SUBMITTER, Market, submission
from tests.runtime.pallets.blobs.holder_market import BOND, DATA, HOLDERS, LOCK, HolderMarket
from tests.support.chain import account


@pytest.fixture
def keeping() -> HolderMarket:
    return HolderMarket()


def test_no_solver_is_drawn_before_three_holders_signed_for_the_data(keeping: HolderMarket) -> None:
    keeping.to_asked()
    assert len(keeping.asked) == 5
    keeping.confirm(*keeping.asked[:2])
    keeping.skip(1)
    assert (keeping.record.status, keeping.placement.status) == ("pooled", "placing")
    keeping.confirm(keeping.asked[0])
    assert keeping.events(Placed) == [Placed(keeping.task)]
    keeping.until("assigned")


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
    keeping = HolderMarket(holders=7)
    keeping.to_asked()
    first = keeping.asked
    keeping.confirm(first[0], first[1])
    while keeping.placement.committees == 1:
        keeping.skip(1)
    assert keeping.signed == first[:2]
    assert not set(keeping.asked) & set(first[:2])
    assert all(keeping.holder(suri).seats == 0 for suri in first[2:] if suri not in keeping.asked)
    keeping.confirm(keeping.asked[0])
    assert keeping.placement.status == "placed"


def test_unavailable_data_cancel_the_task_and_refund_the_escrow_less_the_listing_fee(
    keeping: HolderMarket,
) -> None:
    before = keeping.owned(SUBMITTER)
    keeping.to_asked()
    keeping.confirm(*keeping.asked[:2])
    for _ in range(40):
        if keeping.record.status == "cancelled":
            break
        keeping.skip(1)
    fees = before - keeping.owned(SUBMITTER) - keeping.record.estimate.listing_fee
    assert 0 < fees < 10**8, "two extrinsics"
    assert all((keeping.holder(suri).seats, keeping.holder(suri).bond) == (0, BOND) for suri in keeping.holders)
    assert blobs.PLACEMENTS.get(keeping.state, keeping.task) is None


def test_holders_are_paid_when_the_task_is_over_and_the_rest_of_the_deposit_is_refunded(keeping: HolderMarket) -> None:
    keeping.to_placed()
    pot, pay, signed = keeping.placement.pot, keeping.placement.pay, keeping.signed
    assert balances.held(keeping.state, account(SUBMITTER), blobs.pot_reason(keeping.task)) == pot == 10 * pay
    owned = {suri: keeping.owned(suri) for suri in keeping.holders}
    keeping.to_settled()
    for suri in keeping.holders:
        assert keeping.owned(suri) - owned[suri] == (pay if suri in signed else 0)
    assert not balances.held(keeping.state, account(SUBMITTER), blobs.pot_reason(keeping.task))


def test_a_holder_that_does_not_sign_in_time_is_released() -> None:
    keeping = HolderMarket(solvers=0).to_placed()
    late = keeping.asked
    assert len(late) == 2
    keeping.skip(10)
    assert (len(keeping.signed), keeping.asked) == (3, [])
    assert all(keeping.holder(suri).locked == 0 for suri in late)


def test_a_cancelled_task_releases_its_holders(keeping: HolderMarket) -> None:
    keeping.to_asked()
    keeping.submit(SUBMITTER, tasks.Cancel(keeping.task))
    assert all(keeping.holder(suri).locked == 0 for suri in keeping.holders)


def test_only_the_submitter_places_and_only_once(keeping: HolderMarket) -> None:
    keeping.to_pooled()
    keeping.reject("//Solver0", tasks.PlaceData(keeping.task, len(DATA)), "NotTheSubmitter")
    keeping.reject(SUBMITTER, tasks.PlaceData(keeping.task, 2**50), "PlacementTooLarge")
    keeping.submit(SUBMITTER, tasks.PlaceData(keeping.task, len(DATA)))
    keeping.reject(SUBMITTER, tasks.PlaceData(keeping.task, len(DATA)), "AlreadyPlaced")


@pytest.mark.parametrize(
    ("figures", "reason"),
    [
        ({"maximum_items": 0}, "a state of the training, optimizer included, takes 16 bytes in 1 tensors"),
        (
            {"maximum_bytes": 1000},
            "the samples take 1,600 bytes in 1 tensors; holders on this network keep at most 1,000",
        ),
    ],
)
def test_no_task_is_accepted_whose_states_or_samples_nobody_could_place(figures: dict[str, int], reason: str) -> None:
    keeping = HolderMarket(solvers=0, **figures)
    refused = keeping.reject(SUBMITTER, keeping.submission(), "InvalidSpec")
    assert refused.error is not None
    assert refused.error.message.startswith(reason)
    elsewhere = HolderMarket(solvers=0, holders=0, **{**figures, "receipts": 0})
    assert elsewhere.to_pooled().record.status == "pooled"


def test_a_receipt_is_accepted_from_a_seat_once_and_in_time(keeping: HolderMarket) -> None:
    keeping.to_asked()
    outsider = next(suri for suri in keeping.holders if suri not in keeping.asked)
    for suri in (outsider, SUBMITTER):
        keeping.reject(suri, blobs.SignReceipt(keeping.task), "NotAsked")
    first, second = keeping.asked[:2]
    keeping.confirm(first)
    keeping.reject(first, blobs.SignReceipt(keeping.task), "NotAsked")
    keeping.skip(keeping.placement.deadline - keeping.number)
    keeping.reject(second, blobs.SignReceipt(keeping.task), "NotAsked")


def test_the_payer_never_sits_in_its_own_committee() -> None:
    keeping = HolderMarket(holders=5)
    keeping.author((SUBMITTER, blobs.RegisterHolder(BOND)))
    keeping.to_asked()
    assert SUBMITTER not in keeping.asked


def test_a_seat_locks_its_share_of_a_bond_and_a_holder_without_free_bond_is_not_drawn() -> None:
    keeping = HolderMarket(minimum_bond=LOCK, lock=BOND).to_asked()
    assert all(keeping.holder(suri).locked == BOND for suri in keeping.asked)
    assert blobs.HOLDERS.get(keeping.state, account(keeping.asked[0])) is not None
    able = [suri for suri in keeping.holders if suri not in keeping.asked]
    assert len(able) == 1


def test_a_bond_that_is_younger_than_the_randomness_is_not_drawn() -> None:
    keeping = HolderMarket(holders=4).to_pooled()
    keeping.author((SUBMITTER, tasks.PlaceData(keeping.task, len(DATA))))
    keeping.author((HOLDERS[5], blobs.RegisterHolder(BOND)))
    while keeping.placement.status == "drawing":
        keeping.skip(1)
    assert HOLDERS[5] not in keeping.asked


def test_a_holder_leaves_at_once_or_with_its_last_seat(keeping: HolderMarket) -> None:
    keeping.to_asked()
    idle = next(suri for suri in keeping.holders if suri not in keeping.asked)
    keeping.submit(idle, blobs.LeaveHolder())
    assert balances.held(keeping.state, account(idle), blobs.HOLDER_REASON) == 0
    busy = keeping.asked[0]
    keeping.submit(busy, blobs.LeaveHolder())
    assert keeping.holder(busy).bond == BOND
    keeping.submit(SUBMITTER, tasks.Cancel(keeping.task))
    assert balances.held(keeping.state, account(busy), blobs.HOLDER_REASON) == 0
    keeping.reject(busy, blobs.LeaveHolder(), "NotAHolder")


def test_bonds_below_the_minimum_and_holders_beyond_the_bound_are_refused() -> None:
    keeping = HolderMarket(holders=2, maximum_holders=2)
    keeping.reject(HOLDERS[3], blobs.RegisterHolder(BOND), "HolderRosterFull")
    keeping.submit(HOLDERS[0], blobs.RegisterHolder(1))
    assert keeping.holder(HOLDERS[0]).bond == BOND + 1
    other = HolderMarket(holders=0)
    other.reject(HOLDERS[0], blobs.RegisterHolder(BOND - 1), "HolderBondTooSmall")


def test_the_first_seat_of_a_committee_follows_the_bond_however_it_is_split() -> None:
    keeping = HolderMarket(holders=6, solvers=0)
    whole = HOLDERS[0]
    keeping.submit(whole, blobs.RegisterHolder(4 * BOND))  # now as much as the other five together
    stakes = POOL.committed(keeping.state, keeping.number)
    firsts = [next(stakes.order(beacon.to_bytes(32, "big"))).account for beacon in range(400)]
    assert 160 < firsts.count(account(whole)) < 240, "half, within four standard deviations"


def test_another_beacon_draws_another_committee() -> None:
    drawn: list[Any] = []
    for salt in range(3):
        keeping = HolderMarket(committee=3)
        keeping.skip(salt)
        drawn.append(frozenset(keeping.to_asked().asked))
        assert len(drawn[-1]) == 3
    assert len(set(drawn)) > 1


def test_every_stage_of_a_placement_emits_an_event(keeping: HolderMarket) -> None:
    keeping.to_asked()
    [drawn] = keeping.events(CommitteeDrawn)
    assert len(drawn.committee) == 5
    while keeping.record.status == "pooled" and not keeping.events(PlacementFailed):
        keeping.skip(1)
    assert keeping.events(PlacementFailed)[0].receipts == 0


def test_a_holder_without_a_seat_is_evicted_for_a_larger_bond() -> None:
    keeping = HolderMarket(holders=6, maximum_holders=6).to_asked()
    (idle,) = set(keeping.holders) - set(keeping.asked)
    before = keeping.owned(idle)
    keeping.submit(HOLDERS[6], blobs.RegisterHolder(BOND + 1))
    assert account(idle) not in blobs.ROSTER.get(keeping.state)
    assert balances.free(keeping.state, account(idle)) == before
    keeping.reject(idle, blobs.RegisterHolder(BOND + 1), "HolderRosterFull")
