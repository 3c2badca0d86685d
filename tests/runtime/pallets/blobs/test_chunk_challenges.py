"""Chunk challenges: a holder that has the blob answers and earns, one that signed without having it pays."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import replace
from solvent.runtime.pallets import balances, blobs, tasks, treasury
from solvent.runtime.pallets.blobs.storage import ChunkPosted, ChunkRefused, PlacementLost
from tests.runtime.market.market import SUBMITTER
from tests.runtime.pallets.blobs.holder_market import BOND, LOCK, HolderMarket
from tests.support.chain import account

CHALLENGER = "//Verifier5"


@pytest.fixture
def market() -> HolderMarket:
    return HolderMarket(solvers=0).to_placed()


def test_a_holder_that_has_the_chunk_posts_it_and_receives_half_of_the_bond(market: HolderMarket) -> None:
    holder = market.signed[0]
    market.challenge(CHALLENGER, holder)
    before = market.owned(holder)
    receipt = market.submit(holder, market.answer())
    assert market.events(ChunkPosted)[0].bond == market.figures["challenge_bond"] // 2
    assert market.owned(holder) - before == market.figures["challenge_bond"] // 2 - receipt.fee > 0
    market.skip(5)
    assert market.holder(holder).bond == BOND


def test_a_holder_that_signed_without_having_the_blob_loses_its_seats_lock(market: HolderMarket) -> None:
    holder = market.signed[0]
    market.challenge(CHALLENGER, holder)
    before, kept = market.owned(CHALLENGER), balances.free(market.state, treasury.ACCOUNT)
    while not market.events(ChunkRefused):
        market.skip(1)
    [refused] = market.events(ChunkRefused)
    assert (refused.slashed, refused.reward) == (LOCK, LOCK // 2)
    assert market.owned(CHALLENGER) - before == LOCK // 2, "and the bond is free again"
    assert balances.free(market.state, treasury.ACCOUNT) - kept == LOCK // 2 - market.placement.pot
    assert blobs.HOLDERS.get(market.state, account(holder)) is None, "with its only seat it is dismissed"
    assert not balances.held(market.state, account(holder), blobs.HOLDER_REASON)
    assert not balances.held(market.state, account(CHALLENGER), b"chunk:")


def test_too_few_true_receipts_and_the_data_count_as_lost_until_they_are_placed_again(market: HolderMarket) -> None:
    slashed, pot = market.signed[0], market.placement.pot
    market.challenge(CHALLENGER, slashed)
    while not market.events(PlacementLost):
        market.skip(1)
    assert market.placement.status == "lost"
    assert market.placement.pot > 0, "the others are answerable, and to be paid"
    market.submit(SUBMITTER, tasks.PlaceData(market.task, 10_240))
    assert (market.placement.status, market.placement.payer) == ("drawing", account(slashed))
    assert market.placement.pot == pot
    assert not balances.held(market.state, account(SUBMITTER), blobs.pot_reason(market.task))


def test_the_remainder_of_a_slash_goes_to_the_treasury_if_nothing_is_placed_again(market: HolderMarket) -> None:
    slashed = market.signed[0]
    before = market.owned(slashed)
    market.challenge(CHALLENGER, slashed)
    while not market.events(PlacementLost):
        market.skip(1)
    market.submit(SUBMITTER, tasks.Cancel(market.task))
    assert balances.free(market.state, account(slashed)) == market.owned(slashed) == before - LOCK


def test_a_new_committee_gets_its_full_time_regardless_of_the_previous_one() -> None:
    market = HolderMarket(solvers=0, placement_blocks=20).to_placed()
    first = market.placement.deadline
    market.challenge(CHALLENGER, market.signed[0])
    while market.placement.status != "lost":
        market.skip(1)
    market.submit(SUBMITTER, tasks.PlaceData(market.task, 10_240))
    while market.placement.status == "drawing":
        market.skip(1)
    assert market.number < first < market.placement.deadline
    committee = market.placement.seats
    market.skip(first - market.number + 2)
    assert (market.placement.status, market.placement.seats) == ("placing", committee)


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"data": bytes(4096)}, "WrongChunk"),
        ({"data": bytes(4095)}, "WrongChunk"),
        ({"path": ()}, "WrongChunk"),
        ({"chunk": 0}, "UnknownChallenge"),
        ({"item": 1}, "UnknownChallenge"),
        ({"placement": bytes(32)}, "UnknownChallenge"),
    ],
)
def test_only_the_challenged_chunk_with_its_path_is_an_answer(
    market: HolderMarket, change: dict[str, object], code: str
) -> None:
    holder = market.signed[0]
    market.challenge(CHALLENGER, holder)
    market.reject(holder, replace(market.answer(), **change), code)
    market.reject(market.signed[1], market.answer(), "UnknownChallenge")
    market.submit(holder, market.answer())


def test_an_answer_after_the_deadline_comes_too_late(market: HolderMarket) -> None:
    holder = market.signed[0]
    market.challenge(CHALLENGER, holder)
    market.skip(market.figures["challenge_blocks"])
    market.reject(holder, market.answer(), "UnknownChallenge")


def test_the_last_chunk_may_be_short(market: HolderMarket) -> None:
    market.challenge(CHALLENGER, market.signed[0], chunk=2)
    assert len(market.chunk(2)) == 2048
    market.submit(market.signed[0], market.answer(2))


def test_invalid_challenges_are_refused(market: HolderMarket) -> None:
    holder, ask = account(market.signed[0]), blobs.ChallengeChunk
    market.reject(CHALLENGER, ask(bytes(32), holder, 0, 0), "UnknownPlacement")
    market.reject(CHALLENGER, ask(market.task, account(market.asked[0]), 0, 0), "NotHeld")
    market.reject(market.signed[0], ask(market.task, holder, 0, 0), "NotHeld")
    market.reject(CHALLENGER, ask(market.task, holder, 0, 3), "NoSuchChunk")
    market.reject(CHALLENGER, ask(market.task, holder, 2, 0), "NoSuchChunk")


def test_challenges_are_bounded_and_each_costs_a_bond(market: HolderMarket) -> None:
    holders = market.signed
    for holder in holders:
        market.challenge(CHALLENGER, holder)
    again = blobs.ChallengeChunk(market.task, account(holders[0]), 0, 0)
    market.reject(CHALLENGER, again, "TooManyChallenges")
    market.submit(holders[0], market.answer())
    market.submit(CHALLENGER, again)
    market.reject(CHALLENGER, replace(again, chunk=1), "TooManyChallenges")


def test_a_challenge_outlived_by_its_task_costs_nobody_anything(market: HolderMarket) -> None:
    holder = market.signed[0]
    market.challenge(CHALLENGER, holder)
    before = market.owned(CHALLENGER)
    market.submit(SUBMITTER, tasks.Cancel(market.task))
    market.skip(8)
    assert market.owned(CHALLENGER) == before
    assert market.holder(holder).bond == BOND
