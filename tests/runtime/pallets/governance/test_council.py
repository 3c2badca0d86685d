"""Who sits in the council, and what it can do alone."""

from __future__ import annotations

import json

import pytest

from solvent.runtime import crypto
from solvent.runtime.executive import upgrade
from solvent.runtime.genesis import GenesisError, build_genesis, parse_genesis
from solvent.runtime.pallets import balances, council, democracy, governance, payments, treasury
from solvent.runtime.pallets.council import ApprovePayment, Elect, Move, PutToVote, RejectPayment, Retire, Speak, Stand
from solvent.runtime.pallets.council.storage import (
    MAXIMUM_CANDIDATES,
    MOTIONS_OF_ONE,
    CouncilElected,
    GapFilled,
    MotionEnded,
)
from solvent.runtime.pallets.democracy.storage import (
    MAXIMUM_OF_COUNCIL,
    ReferendumBegan,
    ReferendumEnacted,
    ReferendumEnded,
)
from solvent.runtime.pallets.payments import Ask, Part, Pay
from solvent.runtime.parameters import TOKEN
from tests.runtime.pallets.governance.governance_chain import LOWER_FEE, GovernanceChain
from tests.support.chain import GENESIS_FILE, account


@pytest.fixture
def chain() -> GovernanceChain:
    return GovernanceChain()


@pytest.fixture
def seated(chain: GovernanceChain) -> GovernanceChain:
    """Alice, Bob and Charlie are the council."""
    chain.seat("//Alice", "//Bob", "//Charlie")
    return chain


def members(chain: GovernanceChain) -> list[bytes]:
    return list(council.MEMBERS.get(chain.state))


def test_candidates_with_the_most_support_are_elected_and_the_runner_up_fills_a_vacancy(chain: GovernanceChain) -> None:
    for suri in ("//Alice", "//Bob", "//Charlie", "//Dave", "//Eve"):
        chain.submit(suri, Stand())
    chain.submit("//Ferdie", Elect((account("//Dave"), account("//Bob"), account("//Charlie")), 50 * TOKEN))
    chain.submit("//Alice", Elect((account("//Dave"), account("//Alice")), 10 * TOKEN))
    elected = chain.until(CouncilElected)
    ranked = sorted((account("//Bob"), account("//Charlie")))
    assert list(elected.members) == members(chain) == [account("//Dave"), *ranked]
    chain.submit("//Dave", Retire())
    assert [event.account for event in chain.events(GapFilled)] == [account("//Alice")]
    assert members(chain) == [*ranked, account("//Alice")]


def test_a_candidate_without_support_is_not_elected(seated: GovernanceChain) -> None:
    seated.submit("//Dave", Stand())
    seated.submit("//Charlie", Retire())
    assert not seated.events(GapFilled)
    assert members(seated) == [account("//Alice"), account("//Bob")]


def test_a_ballot_can_be_changed_and_withdrawn(chain: GovernanceChain) -> None:
    bob, eve = account("//Bob"), account("//Eve")
    chain.submit("//Ferdie", Elect((bob, eve), 50 * TOKEN))
    chain.submit("//Ferdie", Elect((eve,), 20 * TOKEN))
    assert [council.support_of(chain.state, who) for who in (bob, eve)] == [0, 20 * TOKEN]
    chain.submit("//Ferdie", Elect((), 0))
    assert balances.held(chain.state, account("//Ferdie"), governance.REASON) == 0, "no election has counted it"
    chain.reject("//Ferdie", Elect((eve, eve), TOKEN), "BadBallot")
    chain.reject("//Ferdie", Elect((eve,), 0), "BadBallot")
    chain.reject("//Ferdie", Elect((), 5), "BadBallot")


def test_a_candidate_with_more_support_displaces_one_from_a_full_list(chain: GovernanceChain) -> None:
    state = chain.state
    crowd = tuple(bytes([number]) * 32 for number in range(1, MAXIMUM_CANDIDATES + 1))
    council.CANDIDATES.put(state, crowd)
    chain.backend.apply(state.changes())
    chain.reject("//Bob", Stand(), "TooLittleSupport")
    chain.submit("//Eve", Elect((account("//Bob"),), TOKEN))
    chain.submit("//Bob", Stand())
    chain.reject("//Bob", Stand(), "AlreadyStanding")
    assert len(council.CANDIDATES.get(chain.state)) == MAXIMUM_CANDIDATES
    chain.reject("//Eve", Retire(), "NotStanding")


def test_a_council_majority_starts_a_simple_majority_referendum_when_the_motion_ends(seated: GovernanceChain) -> None:
    seated.submit("//Alice", Move(PutToVote(LOWER_FEE, False)))
    seated.submit("//Bob", Speak(0, True))
    assert not seated.events(ReferendumBegan)
    began = seated.until(ReferendumBegan)
    assert (began.threshold, began.origin) == (democracy.MAJORITY, "council")


def test_a_unanimous_proposal_passes_unless_voters_object(seated: GovernanceChain) -> None:
    seated.submit("//Alice", Move(PutToVote(LOWER_FEE, False)))
    seated.author(("//Bob", Speak(0, True)), ("//Charlie", Speak(0, True)))
    assert [event.threshold for event in seated.events(ReferendumBegan)] == [democracy.OBJECT]
    assert seated.until(ReferendumEnded).carried
    seated.until(ReferendumEnacted)


def test_two_thirds_of_the_council_can_make_a_referendum_urgent(seated: GovernanceChain) -> None:
    seated.submit("//Alice", Move(PutToVote(LOWER_FEE, True)))
    seated.submit("//Bob", Speak(0, True))
    (began,) = seated.events(ReferendumBegan)
    assert (began.threshold, began.end - seated.clock) == (democracy.MAJORITY, seated.figures.urgent_blocks)


def test_a_payment_is_never_urgent(seated: GovernanceChain) -> None:
    seated.reject("//Alice", Move(PutToVote(pay((5, 0)), True)), "NotUrgent")


def test_a_motion_with_too_few_ayes_is_dropped(seated: GovernanceChain) -> None:
    seated.submit("//Alice", Move(PutToVote(LOWER_FEE, False)))
    seated.submit("//Bob", Speak(0, False))
    assert seated.until(MotionEnded).how == "dropped"
    seated.reject("//Bob", Speak(0, True), "UnknownMotion")


def test_majorities_are_of_all_seats_so_that_few_members_decide_nothing_alone(chain: GovernanceChain) -> None:
    chain.seat("//Eve")
    fill_treasury(chain, 100)
    chain.submit("//Eve", Ask(pay((4, 0))))
    for action in (ApprovePayment(0), PutToVote(LOWER_FEE, True)):
        chain.submit("//Eve", Move(action))
        (ended,) = chain.events(MotionEnded)
        assert (ended.how, ended.ayes, ended.seats) == ("dropped", 1, 3)
    assert payments.WAITING.get(chain.state) == (0,)


def test_the_last_remaining_member_cannot_pass_a_motion_alone(seated: GovernanceChain) -> None:
    seated.submit("//Alice", Move(PutToVote(LOWER_FEE, False)))
    seated.author(("//Bob", Retire()), ("//Charlie", Retire()))
    assert seated.until(MotionEnded).how == "dropped"


def test_a_motion_ends_when_too_many_are_against_it(seated: GovernanceChain) -> None:
    seated.submit("//Alice", Move(PutToVote(LOWER_FEE, False)))
    seated.submit("//Bob", Speak(0, False))
    assert not seated.events(MotionEnded)
    seated.submit("//Alice", Speak(0, False))
    assert [event.how for event in seated.events(MotionEnded)] == ["dropped"]


def test_no_member_can_block_the_others(seated: GovernanceChain) -> None:
    for _ in range(MOTIONS_OF_ONE):
        seated.submit("//Alice", Move(PutToVote(LOWER_FEE, False)))
    seated.reject("//Alice", Move(PutToVote(LOWER_FEE, False)), "TooManyMotions")
    seated.submit("//Bob", Move(PutToVote(LOWER_FEE, False)))


def test_the_council_leaves_capacity_for_public_referenda() -> None:
    chain = GovernanceChain(voting_blocks=40, launch_blocks=20)
    chain.seat("//Alice", "//Bob", "//Charlie")
    for number in range(MAXIMUM_OF_COUNCIL + 1):
        chain.submit("//Alice", Move(PutToVote(LOWER_FEE, False)))
        chain.author(("//Bob", Speak(number, True)), ("//Charlie", Speak(number, True)))
        (ended,) = chain.events(MotionEnded)
        assert ended.how == ("carried" if number < MAXIMUM_OF_COUNCIL else "TooManyReferenda")
    chain.submit("//Eve", democracy.Propose(LOWER_FEE, 10 * TOKEN))
    assert chain.until(ReferendumBegan).origin == "public"


def test_only_members_propose_and_vote_on_motions(seated: GovernanceChain) -> None:
    seated.reject("//Eve", Move(PutToVote(LOWER_FEE, False)), "NotAMember")
    seated.reject("//Eve", Speak(0, True), "NotAMember")
    seated.reject("//Alice", Move(ApprovePayment(7)), "UnknownRequest")


def pay(*parts: tuple[int, int]) -> Pay:
    return Pay(account("//Dave"), tuple(Part(amount * TOKEN, after) for amount, after in parts), "a faster kernel")


def fill_treasury(chain: GovernanceChain, tokens: int) -> None:
    chain.submit("//Ferdie", balances.Transfer(treasury.ACCOUNT, tokens * TOKEN))


def test_three_fifths_approve_a_payment_that_is_paid_in_scheduled_instalments(seated: GovernanceChain) -> None:
    fill_treasury(seated, 900)
    seated.submit("//Eve", Ask(pay((20, 0), (24, 8))))
    assert balances.held(seated.state, account("//Eve"), payments.bond_reason(0)) == 44 * TOKEN // 20
    before = balances.free(seated.state, account("//Dave"))
    seated.submit("//Alice", Move(ApprovePayment(0)))
    seated.submit("//Bob", Speak(0, True))
    approved = seated.clock
    assert balances.held(seated.state, account("//Eve"), payments.bond_reason(0)) == 0
    paid = seated.until(payments.PartPaid)
    assert (paid.amount, seated.clock % seated.figures.spend_blocks) == (20 * TOKEN, 0)
    assert seated.until(payments.PartPaid).amount == 24 * TOKEN
    assert seated.clock >= approved + 8
    assert balances.free(seated.state, account("//Dave")) == before + 44 * TOKEN


def test_a_rejected_request_costs_its_bond_and_a_withdrawn_one_nothing(seated: GovernanceChain) -> None:
    seated.submit("//Eve", Ask(pay((20, 0))))
    seated.submit("//Eve", Ask(pay((20, 0))))
    seated.reject("//Dave", payments.Withdraw(0), "NotTheAsker")
    seated.submit("//Eve", payments.Withdraw(0))
    before = balances.free(seated.state, treasury.ACCOUNT)
    seated.submit("//Alice", Move(RejectPayment(1)))
    seated.submit("//Bob", Speak(0, True))
    assert balances.free(seated.state, treasury.ACCOUNT) >= before + TOKEN
    assert not payments.WAITING.get(seated.state)


def test_a_payment_that_the_treasury_cannot_cover_is_postponed_and_then_lapses(seated: GovernanceChain) -> None:
    seated.vote("//Bob", 5, number=seated.put_to_vote(pay((900, 0))))
    for _ in range(payments.PATIENCE - 1):
        assert seated.until(payments.PartPostponed).until
    assert seated.until(payments.PartPostponed).until == 0
    found = payments.PAYMENTS.get(seated.state, 0)
    assert found is not None
    assert (found.paid, found.lapsed) == (0, 900 * TOKEN)


@pytest.mark.parametrize("wrong", [pay((0, 0)), pay((1, 2**40)), Pay(bytes(32), (Part(TOKEN, 0),), "")])
def test_an_excessive_payment_request_is_refused(chain: GovernanceChain, wrong: Pay) -> None:
    chain.reject("//Eve", Ask(wrong), "BadPayment")
    chain.reject("//Eve", democracy.Propose(wrong, 10 * TOKEN), "BadPayment")


def test_a_referendum_pays_without_the_council(chain: GovernanceChain) -> None:
    fill_treasury(chain, 100)
    chain.put_to_vote(pay((25, 0)))
    chain.vote("//Bob", 5)
    assert chain.until(payments.PartPaid).amount == 25 * TOKEN


def test_the_genesis_file_may_name_the_first_council() -> None:
    config = json.loads(GENESIS_FILE.read_text())
    plain = build_genesis(parse_genesis(json.dumps(config))).changes()
    config["council"] = [crypto.to_ss58(account(suri)) for suri in ("//Eve", "//Dave")]
    state = build_genesis(parse_genesis(json.dumps(config)))
    assert state.changes().keys() - plain.keys() == {council.MEMBERS.key}
    upgrade(state)
    assert council.MEMBERS.get(state) == (account("//Eve"), account("//Dave"))
    assert council.TERM_END.get(state) == governance.parameters(state).term_blocks
    with pytest.raises(GenesisError, match=r"council\[0\]"):
        parse_genesis(json.dumps({**config, "council": ["nobody"]}))
    with pytest.raises(GenesisError, match=r"council\[1\]: \w+ is listed twice"):
        parse_genesis(json.dumps({**config, "council": config["council"][:1] * 2}))
