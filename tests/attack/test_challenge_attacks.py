"""Attacks on challengers: copying, joining and outrunning them, never revealing, and losing to friends."""

from __future__ import annotations

import pytest

from solvent.ml.dispute.reference import WrongOperand
from solvent.runtime.codec import replace
from solvent.runtime.pallets import balances, disputes, proofs, treasury
from solvent.runtime.pallets.proofs.rewards import spoils_share
from tests.runtime.dispute.test_pallet import ALICE, BOB, HONEST, SALT, Court
from tests.runtime.market.market import VERIFIERS
from tests.support.chain import account

OTHER_FAULT = WrongOperand(1, 0, 1, 0, 1 << 25)
"""A replay that goes wrong elsewhere than the solver's, so that its challenger selects what is right."""


def commitments(court: Court) -> list[int]:
    return [number for number, _ in disputes.COMMITMENTS.items(court.state)]


def until_void(court: Court) -> proofs.ProofVoided:
    while not (voided := court.events(proofs.ProofVoided)):
        court.skip(1)
    return voided[0]


@pytest.mark.extended
def test_a_copied_commitment_opens_nothing_and_costs_its_bond() -> None:
    court = Court(clock_blocks=300)
    court.submit(ALICE, court.commitment(ALICE))
    court.submit(BOB, court.commitment(ALICE))
    (made,) = court.events(disputes.CommitmentMade)
    court.to_hearing()
    court.submit(ALICE, court.revelation(before=2))
    court.reject(BOB, court.revelation(), "WrongRevelation")
    court.reject(BOB, replace(court.revelation(), number=0), "UnknownCommitment")
    pot, owned = balances.free(court.state, treasury.ACCOUNT), court.owned(BOB)
    while commitments(court):
        court.skip(1)
    assert court.events(disputes.CommitmentEnded) == [
        disputes.CommitmentEnded(1, court.task, account(BOB), "forfeited", made.bond)
    ]
    assert court.owned(BOB) == owned - made.bond
    assert balances.free(court.state, treasury.ACCOUNT) == pot + made.bond


def test_nobody_can_join_a_challenge_that_he_sees() -> None:
    """What is revealed comes after the last commitment, whatever fork wins."""
    court = Court()
    court.submit(ALICE, court.commitment())
    court.reject(ALICE, court.revelation(), "NotHeardYet")
    while court.board.phase == "window":
        receipts = court.author((ALICE, court.revelation()))
        assert receipts[0].error.code == "NotHeardYet"
    court.submit(ALICE, court.revelation())
    court.reject(BOB, court.commitment(BOB), "WindowClosed")


def test_a_solver_that_loses_to_a_friend_at_once_pays_the_honest_challenger_all_the_same() -> None:
    court = Court(clock_blocks=200)
    friend, honest = court.open_all((BOB, 2), (ALICE, 2))
    alice = court.owned(ALICE)
    court.play(friend)
    assert court.dispute(friend).status == "challenger_won"
    court.skip(20)
    assert (court.record.status, court.record.slashes) == ("disputed", ()), "the other dispute goes on"
    court.play(honest)
    voided = court.voided()
    stake = court.record.estimate.solver_lock
    assert (voided.challengers, voided.share) == ((account(BOB), account(ALICE)), stake // 4)
    assert court.owned(ALICE) > alice + stake // 4 - 10**9 // 2
    family = voided.share - stake
    assert family == -3 * stake // 4


def test_a_friend_that_wins_another_segment_by_silence_leaves_half_to_the_honest_challenger() -> None:
    court = Court(clock_blocks=40)
    friend, honest = court.open_all((BOB, 1), (ALICE, 2))
    court.play(honest)
    assert court.dispute(friend).status == "open"
    voided = until_void(court)
    assert court.dispute(friend).status == "challenger_won", "the solver has said nothing about a true claim"
    assert set(voided.challengers) == {account(ALICE), account(BOB)}
    assert voided.share == court.record.estimate.solver_lock // 4
    assert {one.role for one in court.record.slashes} == {"solver"}


@pytest.mark.extended
def test_whoever_commits_to_a_segment_by_chance_pays_for_it_where_the_solver_answers() -> None:
    court = Court(clock_blocks=200)
    lazy, honest = court.open_all((BOB, 1), (ALICE, 2))
    bob = court.owned(BOB)
    bond = balances.held(court.state, account(BOB), disputes.bond_reason(lazy))  # it has paid for the reveal already
    assert bond > court.dispute(lazy).bond * 99 // 100
    court.play(honest)
    tracer = court.defender_of(1)
    while court.dispute(lazy).status == "open" and court.dispute(lazy).waits_for == "defender":
        _, game = disputes.require_open(court.state, lazy)
        move = tracer.next_move(game)
        assert move is not None
        court.submit(court.accused, disputes.Play(lazy, court.dispute(lazy).moves, move))
    voided = until_void(court)
    assert voided.challengers == (account(ALICE),)
    assert court.owned(BOB) == bob - bond, "it had no replay to answer from"


@pytest.mark.parametrize("friends", range(10))
def test_a_cheat_never_has_more_than_half_of_its_stake_back_and_only_a_quarter_beside_an_honest_challenger(
    friends: int,
) -> None:
    stake = 10**12
    assert friends * spoils_share(stake, max(friends, 1)) <= stake // 2
    assert friends * spoils_share(stake, friends + 1) <= stake // 4
    assert spoils_share(stake, friends + 1) > 0


def test_more_winners_than_are_counted_leave_the_shares_as_they_are() -> None:
    court = Court(clock_blocks=30)
    roles = (court.solver, *court.auditors())
    people = (ALICE, BOB, *VERIFIERS, *(f"//Solver{number}" for number in range(8)))
    crowd = [suri for suri in people if suri not in roles][:10]
    first = disputes.NEXT_COMMITMENT.get(court.state)
    court.author(*[(who, court.commitment(who)) for who in crowd])
    court.to_hearing()
    court.author(*[(who, disputes.Reveal(first + place, 2, SALT)) for place, who in enumerate(crowd)])
    voided = until_void(court)
    assert len(voided.challengers) == 8
    assert voided.share == court.record.estimate.solver_lock // 2 >> 7


def test_whoever_loses_has_no_share() -> None:
    court = Court(clock_blocks=200)
    court.open_all((ALICE, 2), (BOB, 2))
    court.play(0, challenger=court.challenger(OTHER_FAULT))
    assert court.dispute(0).status == "defender_won"
    court.play(1)
    assert court.voided().challengers == (account(BOB),)


def test_a_challenge_committed_to_in_the_last_block_of_the_window_still_counts() -> None:
    court = Court(clock_blocks=1_000)
    court.skip(court.board.window - court.number - 1)
    court.submit(ALICE, court.commitment())
    court.reject(BOB, court.commitment(BOB), "WindowClosed")
    court.skip(3)
    assert court.record.status == "auditing", "nothing settles before the challenge is known"
    court.submit(ALICE, court.revelation())
    court.play()
    assert court.dispute().status == "challenger_won"


def test_unrevealed_commitments_delay_a_settlement_by_a_bounded_time_and_pay_for_it() -> None:
    court = Court(HONEST, reveal_blocks=6)
    crowd = [ALICE, BOB, *VERIFIERS[3:]]
    court.skip(court.board.window - court.number - 1)
    court.author(*[(who, court.commitment(who)) for who in crowd])
    assert court.board.commitments == len(crowd)
    spent = {who: court.owned(who) for who in crowd}
    court.to_hearing()
    court.skip(6)
    assert court.board.commitments == len(crowd)
    court.skip(2)
    assert (court.board.commitments, court.record.status) == (0, "settled")
    bond = disputes.parameters(court.state).bond
    assert all(spent[who] - court.owned(who) > bond for who in crowd)
