"""From a proposal to its effect, and what becomes of the tokens that have voted."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import replace
from solvent.runtime.pallets import balances, democracy, governance, system, transaction_payment
from solvent.runtime.pallets.democracy import (
    CancelReferendum,
    EndDelegation,
    ScheduleRules,
    SetParameters,
    Unlock,
)
from solvent.runtime.pallets.democracy.storage import (
    MAXIMUM_PROPOSALS,
    EnactmentFailed,
    ProposalEnded,
    ReferendumBegan,
    ReferendumCancelled,
    ReferendumEnacted,
    ReferendumEnded,
)
from solvent.runtime.pallets.governance import Change
from solvent.runtime.parameters import TOKEN
from tests.runtime.pallets.governance.town import LOWER_FEE, Town
from tests.support.chain import account


@pytest.fixture
def town() -> Town:
    return Town()


def held(town: Town, suri: str) -> int:
    return balances.held(town.state, account(suri), governance.REASON)


def test_a_proposal_is_launched_voted_for_and_takes_effect(town: Town) -> None:
    fee = transaction_payment.compute_fee(town.state, 100, 0, 0)
    number = town.put_to_vote(LOWER_FEE)
    assert balances.held(town.state, account("//Alice"), democracy.proposal_reason(0)) == 0
    town.vote("//Bob", 100)
    ended = town.until(ReferendumEnded)
    assert ended.carried
    assert transaction_payment.compute_fee(town.state, 100, 0, 0) == fee
    town.until(ReferendumEnacted)
    assert town.clock == ended.effective
    assert transaction_payment.compute_fee(town.state, 100, 0, 0) == fee - 50_000
    assert town.referendum(number).status == democracy.ENACTED


def test_the_proposal_with_the_most_money_behind_it_goes_first(town: Town) -> None:
    deposit = town.figures.proposal_deposit
    town.author(
        ("//Alice", democracy.Propose(LOWER_FEE, deposit)),
        ("//Bob", democracy.Propose(SetParameters("fees", (Change("base", 1_000),)), deposit)),
        ("//Charlie", democracy.Back(1)),
    )
    assert town.until(ProposalEnded).proposal == 1
    assert town.until(ProposalEnded).proposal == 0
    assert [town.referendum(number).origin for number in (0, 1)] == ["public", "public"]


def test_a_full_list_gives_way_to_a_larger_deposit() -> None:
    town = Town(launch_blocks=8)
    deposit = town.figures.proposal_deposit
    for _ in range(2):
        town.author(*[("//Alice", democracy.Propose(LOWER_FEE, deposit)) for _ in range(MAXIMUM_PROPOSALS // 2)])
    town.reject("//Bob", democracy.Propose(LOWER_FEE, deposit), "DepositTooSmall")
    town.submit("//Bob", democracy.Propose(LOWER_FEE, deposit + 1))
    (ended,) = town.events(ProposalEnded)
    assert (ended.proposal, ended.launched) == (MAXIMUM_PROPOSALS - 1, False)
    assert town.until(ProposalEnded).proposal == MAXIMUM_PROPOSALS


@pytest.mark.parametrize(
    ("decision", "code"),
    [
        (SetParameters("block", (Change("weight_limit", 0),)), "UnknownParameter"),
        (SetParameters("fees", (Change("existential_deposit", 0),)), "UnknownParameter"),
        (SetParameters("market", (Change("forced_rarity", 1),)), "UnknownParameter"),
        (SetParameters("fees", (Change("base", 10**18),)), "OutOfBounds"),
        (SetParameters("governance", (Change("voting_blocks", 1),)), "OutOfBounds"),
        (SetParameters("fees", (Change("base", 100_000),)), "NoChange"),
        (SetParameters("fees", (Change("base", 5_000), Change("base", 6_000))), "NoChange"),
        (ScheduleRules(system.RULES_VERSION, 0), "BadRules"),
        (ScheduleRules(system.RULES_VERSION + 2, 0), "BadRules"),
        (ScheduleRules(system.RULES_VERSION + 1, 2**62), "BadRules"),
        (CancelReferendum(0), "UnknownReferendum"),
    ],
)
def test_what_no_vote_may_do_cannot_be_proposed(town: Town, decision: democracy.Decision, code: str) -> None:
    town.reject("//Alice", democracy.Propose(decision, town.figures.proposal_deposit), code)


def test_parameters_that_go_together_change_together() -> None:
    town = Town(voting_blocks=60, urgent_blocks=20)
    shorter, both = Change("voting_blocks", 30), Change("urgent_blocks", 5)
    town.submit("//Alice", democracy.Propose(SetParameters("governance", (shorter,)), 10 * TOKEN))
    state = town.state
    governance.FIGURES.put(state, town.figures.__class__(**{**_fields(town.figures), "urgent_blocks": 40}))
    town.backend.apply(state.changes())
    town.reject("//Alice", democracy.Propose(SetParameters("governance", (shorter,)), 10 * TOKEN), "OutOfBounds")
    town.submit("//Alice", democracy.Propose(SetParameters("governance", (shorter, both)), 10 * TOKEN))


def _fields(record: governance.storage.GovernanceParameters) -> dict[str, int]:
    return {name: getattr(record, name) for name in record.__struct_fields__}


def test_what_another_vote_has_made_impossible_changes_nothing(town: Town) -> None:
    for suri in ("//Alice", "//Bob"):
        town.submit(suri, democracy.Propose(LOWER_FEE, town.figures.proposal_deposit))
    for number in (0, 1):
        assert town.until(ReferendumBegan).referendum == number
        town.vote("//Charlie", 10, number=number)
    town.until(ReferendumEnacted)
    failed = town.until(EnactmentFailed)
    assert (failed.pallet, failed.code) == ("governance", "NoChange")
    assert town.referendum(1).status == democracy.FAILED


def test_a_vote_can_cancel_another_one_and_frees_its_voters() -> None:
    town = Town(voting_blocks=16, launch_blocks=2)
    town.put_to_vote(LOWER_FEE)
    town.vote("//Bob", 100, conviction=6)
    state = town.state
    governance.FIGURES.put(state, governance.figures(state).__class__(**{**_fields(town.figures), "voting_blocks": 4}))
    town.backend.apply(state.changes())
    town.put_to_vote(CancelReferendum(0))
    town.vote("//Alice", 1, number=1)
    town.until(ReferendumEnacted)
    assert town.referendum(0).status == democracy.CANCELLED
    town.reject("//Alice", democracy.Vote(0, True, 1, TOKEN), "UnknownReferendum")
    assert town.clock < town.referendum(0).end
    town.submit("//Bob", Unlock())
    assert held(town, "//Bob") == 0


@pytest.mark.parametrize(("delay", "status"), [(0, democracy.CANCELLED), (1, democracy.ENACTED)])
def test_a_result_is_cancelled_in_time_or_not_at_all(delay: int, status: str) -> None:
    """Where both are due in one block, the result whose vote ended first comes first."""
    town = Town(launch_blocks=2, voting_blocks=5, enactment_blocks=5)
    town.put_to_vote(LOWER_FEE)
    town.vote("//Bob", 10)
    state = town.state
    governance.FIGURES.put(state, replace(town.figures, enactment_blocks=delay))
    town.backend.apply(state.changes())
    town.put_to_vote(CancelReferendum(0))
    town.vote("//Bob", 10, number=1)
    first, second = (town.referendum(number) for number in (0, 1))
    assert first.end + first.delay == second.end + 1
    town.until(ReferendumCancelled if delay == 0 else EnactmentFailed)
    assert town.referendum(0).status == status


# --- votes and their tokens


def test_locks_overlap_and_the_largest_counts(town: Town) -> None:
    for suri in ("//Alice", "//Bob"):
        town.submit(suri, democracy.Propose(LOWER_FEE, town.figures.proposal_deposit))
    town.until(ReferendumBegan)
    town.until(ReferendumBegan)
    town.vote("//Eve", 700, number=0)
    town.vote("//Eve", 900, number=1)
    assert held(town, "//Eve") == 900 * TOKEN
    town.submit("//Eve", democracy.TakeBack(1))
    assert held(town, "//Eve") == 700 * TOKEN


def test_who_loses_is_free_at_once_and_who_wins_serves_its_conviction(town: Town) -> None:
    town.put_to_vote(LOWER_FEE)
    town.vote("//Bob", 500, conviction=2)
    town.vote("//Charlie", 1, aye=False, conviction=6)
    town.submit("//Bob", Unlock())
    assert held(town, "//Bob") == 500 * TOKEN
    ended = town.until(ReferendumEnded)
    assert ended.carried
    for suri in ("//Bob", "//Charlie"):
        town.submit(suri, Unlock())
    assert (held(town, "//Bob"), held(town, "//Charlie")) == (500 * TOKEN, 0)
    free = town.referendum().end + 2 * town.figures.enactment_blocks
    while town.clock < free - 1:
        town.author()
    town.submit("//Bob", Unlock())
    assert (town.clock, held(town, "//Bob")) == (free, 0)


def test_nobody_votes_with_more_than_it_has_or_with_what_backs_a_job(town: Town) -> None:
    town.put_to_vote(LOWER_FEE)
    town.reject("//Bob", democracy.Vote(0, True, 1, 2_000 * TOKEN), "InsufficientBalance")
    town.reject("//Bob", democracy.Vote(0, True, 7, TOKEN), "BadVote")
    town.reject("//Bob", democracy.Vote(0, True, 1, 0), "BadVote")
    town.vote("//Bob", 900)
    town.reject("//Bob", balances.Transfer(account("//Eve"), 200 * TOKEN), "InsufficientBalance")


def test_a_changed_vote_counts_once(town: Town) -> None:
    town.put_to_vote(LOWER_FEE)
    town.vote("//Bob", 100, conviction=3)
    town.vote("//Bob", 40, aye=False, conviction=0)
    found = town.referendum()
    assert (sum(found.ayes), found.nays[0]) == (0, 40 * TOKEN)
    town.submit("//Bob", democracy.TakeBack(0))
    assert sum(town.referendum().nays) == 0
    town.reject("//Bob", democracy.TakeBack(0), "NoVote")


# --- delegates


def test_a_delegate_votes_with_what_others_trust_it_with() -> None:
    town = Town(voting_blocks=20)
    town.put_to_vote(LOWER_FEE)
    town.submit("//Bob", democracy.Delegate(account("//Charlie"), 3, 200 * TOKEN))
    town.vote("//Charlie", 10, aye=False)
    town.submit("//Dave", democracy.Delegate(account("//Charlie"), 0, 30 * TOKEN))
    assert town.referendum().nays == (30 * TOKEN, 10 * TOKEN, 0, 200 * TOKEN, 0, 0, 0)
    town.submit("//Bob", EndDelegation())
    assert town.referendum().nays == (30 * TOKEN, 10 * TOKEN, 0, 0, 0, 0, 0)
    assert held(town, "//Bob") == 200 * TOKEN
    town.vote("//Bob", 200)
    town.submit("//Bob", democracy.TakeBack(0))
    town.skip(4 * town.figures.enactment_blocks)
    town.submit("//Bob", Unlock())
    assert held(town, "//Bob") == 0


def test_delegations_make_no_chains_and_no_loops() -> None:
    town = Town(voting_blocks=20)
    town.put_to_vote(LOWER_FEE)
    town.reject("//Bob", democracy.Delegate(account("//Bob"), 1, TOKEN), "BadDelegate")
    town.submit("//Bob", democracy.Delegate(account("//Charlie"), 1, TOKEN))
    town.reject("//Charlie", democracy.Delegate(account("//Bob"), 1, TOKEN), "BadDelegate")
    town.reject("//Dave", democracy.Delegate(account("//Bob"), 1, TOKEN), "BadDelegate")
    town.reject("//Bob", democracy.Delegate(account("//Dave"), 1, TOKEN), "Delegating")
    town.reject("//Bob", democracy.Vote(0, True, 1, TOKEN), "Delegating")
    town.vote("//Charlie", 5)
    town.reject("//Charlie", democracy.Delegate(account("//Dave"), 1, TOKEN), "HasVotes")
    town.submit("//Charlie", democracy.TakeBack(0))
    town.submit("//Charlie", democracy.Delegate(account("//Dave"), 1, TOKEN))
    town.vote("//Dave", 7)
    assert sum(town.referendum().ayes) == 8 * TOKEN  # Bob's vote rests while Charlie has none of its own
    town.reject("//Eve", EndDelegation(), "NoVote")
