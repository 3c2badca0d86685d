"""Attacks on challengers: copying, joining and outrunning them, never revealing, and losing to accomplices."""

from __future__ import annotations

import pytest

from solvent.ml.dispute.reference import WrongOperand
from solvent.runtime.codec import replace
from solvent.runtime.pallets import balances, disputes, proofs, treasury
from solvent.runtime.pallets.proofs.rewards import compute_winner_share
from tests.runtime.dispute.dispute_market import ALICE, BOB, HONEST, SALT, DisputeMarket
from tests.runtime.market.market import VERIFIERS
from tests.support.chain import account

OTHER_FAULT = WrongOperand(1, 0, 1, 0, 1 << 25)
"""A replay that goes wrong elsewhere than the solver's, so that its challenger selects what is right."""


def commitments(market: DisputeMarket) -> list[int]:
    return [number for number, _ in disputes.COMMITMENTS.items(market.state)]


def until_void(market: DisputeMarket) -> proofs.ProofVoided:
    while not (voided := market.events(proofs.ProofVoided)):
        market.skip(1)
    return voided[0]


@pytest.mark.extended
def test_a_copied_commitment_opens_nothing_and_costs_its_bond() -> None:
    market = DisputeMarket(clock_blocks=300)
    market.submit(ALICE, market.commitment(ALICE))
    market.submit(BOB, market.commitment(ALICE))
    (made,) = market.events(disputes.CommitmentMade)
    market.to_hearing()
    market.submit(ALICE, market.reveal_call(before=2))
    market.reject(BOB, market.reveal_call(), "WrongRevelation")
    market.reject(BOB, replace(market.reveal_call(), number=0), "UnknownCommitment")
    pot, owned = balances.free(market.state, treasury.ACCOUNT), market.owned(BOB)
    while commitments(market):
        market.skip(1)
    assert market.events(disputes.CommitmentEnded) == [
        disputes.CommitmentEnded(1, market.task, account(BOB), "forfeited", made.bond)
    ]
    assert market.owned(BOB) == owned - made.bond
    assert balances.free(market.state, treasury.ACCOUNT) == pot + made.bond


def test_an_observer_cannot_join_a_challenge_that_it_sees() -> None:
    """What is revealed comes after the last commitment, whatever fork wins."""
    market = DisputeMarket()
    market.submit(ALICE, market.commitment())
    market.reject(ALICE, market.reveal_call(), "NotHeardYet")
    while market.board.phase == "window":
        receipts = market.author((ALICE, market.reveal_call()))
        assert receipts[0].error.code == "NotHeardYet"
    market.submit(ALICE, market.reveal_call())
    market.reject(BOB, market.commitment(BOB), "WindowClosed")


def test_a_solver_that_loses_to_an_accomplice_at_once_still_pays_the_honest_challenger() -> None:
    market = DisputeMarket(clock_blocks=200)
    friend, honest = market.open_all((BOB, 2), (ALICE, 2))
    alice = market.owned(ALICE)
    market.play(friend)
    assert market.dispute(friend).status == "challenger_won"
    market.skip(20)
    assert (market.record.status, market.record.slashes) == ("disputed", ()), "the other dispute goes on"
    market.play(honest)
    voided = market.voided()
    stake = market.record.estimate.solver_lock
    assert (voided.challengers, voided.share) == ((account(BOB), account(ALICE)), stake // 4)
    assert market.owned(ALICE) > alice + stake // 4 - 10**9 // 2
    family = voided.share - stake
    assert family == -3 * stake // 4


def test_an_accomplice_that_wins_another_segment_by_silence_leaves_half_to_the_honest_challenger() -> None:
    market = DisputeMarket(clock_blocks=40)
    friend, honest = market.open_all((BOB, 1), (ALICE, 2))
    market.play(honest)
    assert market.dispute(friend).status == "open"
    voided = until_void(market)
    assert market.dispute(friend).status == "challenger_won", "the solver has said nothing about a true claim"
    assert set(voided.challengers) == {account(ALICE), account(BOB)}
    assert voided.share == market.record.estimate.solver_lock // 4
    assert {one.role for one in market.record.slashes} == {"solver"}


@pytest.mark.extended
def test_committing_to_a_segment_at_random_loses_money_if_the_solver_answers() -> None:
    market = DisputeMarket(clock_blocks=200)
    lazy, honest = market.open_all((BOB, 1), (ALICE, 2))
    bob = market.owned(BOB)
    bond = balances.held(market.state, account(BOB), disputes.bond_reason(lazy))  # it has paid for the reveal already
    assert bond > market.dispute(lazy).bond * 99 // 100
    market.play(honest)
    tracer = market.defender_of(1)
    while market.dispute(lazy).status == "open" and market.dispute(lazy).waits_for == "defender":
        _, game = disputes.require_open(market.state, lazy)
        move = tracer.next_move(game)
        assert move is not None
        market.submit(market.accused, disputes.Play(lazy, market.dispute(lazy).moves, move))
    voided = until_void(market)
    assert voided.challengers == (account(ALICE),)
    assert market.owned(BOB) == bob - bond, "it had no replay to answer from"


@pytest.mark.parametrize("friends", range(10))
def test_a_cheat_recovers_at_most_half_of_its_stake_and_only_a_quarter_with_an_honest_challenger(
    friends: int,
) -> None:
    stake = 10**12
    assert friends * compute_winner_share(stake, max(friends, 1)) <= stake // 2
    assert friends * compute_winner_share(stake, friends + 1) <= stake // 4
    assert compute_winner_share(stake, friends + 1) > 0


def test_winners_beyond_the_counted_ones_do_not_change_the_shares() -> None:
    market = DisputeMarket(clock_blocks=60)
    roles = (market.solver, *market.auditors())
    people = (ALICE, BOB, *VERIFIERS, *(f"//Solver{number}" for number in range(8)))
    crowd = [suri for suri in people if suri not in roles][:10]
    first = disputes.NEXT_COMMITMENT.get(market.state)
    market.author(*[(who, market.commitment(who)) for who in crowd])
    market.to_hearing()
    market.author(*[(who, disputes.Reveal(first + place, 2, SALT)) for place, who in enumerate(crowd)])
    market.play(0)
    voided = until_void(market)
    assert len(voided.challengers) == 8
    assert voided.share == market.record.estimate.solver_lock // 2 >> 7


def test_a_losing_challenger_gets_no_share() -> None:
    market = DisputeMarket(clock_blocks=200)
    market.open_all((ALICE, 2), (BOB, 2))
    market.play(0, challenger=market.challenger(OTHER_FAULT))
    assert market.dispute(0).status == "defender_won"
    market.play(1)
    assert market.voided().challengers == (account(BOB),)


def test_a_challenge_committed_to_in_the_last_block_of_the_window_still_counts() -> None:
    market = DisputeMarket(clock_blocks=1_000)
    market.skip(market.board.window - market.number - 1)
    market.submit(ALICE, market.commitment())
    market.reject(BOB, market.commitment(BOB), "WindowClosed")
    market.skip(3)
    assert market.record.status == "auditing", "nothing settles before the challenge is known"
    market.submit(ALICE, market.reveal_call())
    market.play()
    assert market.dispute().status == "challenger_won"


def test_unrevealed_commitments_delay_a_settlement_by_a_bounded_time_and_pay_for_it() -> None:
    market = DisputeMarket(HONEST, reveal_blocks=6)
    crowd = [ALICE, BOB, *VERIFIERS[3:]]
    market.skip(market.board.window - market.number - 1)
    market.author(*[(who, market.commitment(who)) for who in crowd])
    assert market.board.commitments == len(crowd)
    spent = {who: market.owned(who) for who in crowd}
    market.to_hearing()
    market.skip(6)
    assert market.board.commitments == len(crowd)
    market.skip(2)
    assert (market.board.commitments, market.record.status) == (0, "settled")
    bond = disputes.parameters(market.state).bond
    assert all(spent[who] - market.owned(who) > bond for who in crowd)
