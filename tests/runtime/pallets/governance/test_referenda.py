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
from tests.runtime.pallets.governance.governance_chain import LOWER_FEE, GovernanceChain
from tests.support.chain import account


@pytest.fixture
def chain() -> GovernanceChain:
    return GovernanceChain()


def held(chain: GovernanceChain, suri: str) -> int:
    return balances.held(chain.state, account(suri), governance.REASON)


def test_a_proposal_is_launched_voted_for_and_takes_effect(chain: GovernanceChain) -> None:
    fee = transaction_payment.compute_fee(chain.state, 100, 0, 0)
    number = chain.put_to_vote(LOWER_FEE)
    assert balances.held(chain.state, account("//Alice"), democracy.proposal_reason(0)) == 0
    chain.vote("//Bob", 100)
    ended = chain.until(ReferendumEnded)
    assert ended.carried
    assert transaction_payment.compute_fee(chain.state, 100, 0, 0) == fee
    chain.until(ReferendumEnacted)
    assert chain.clock == ended.effective
    assert transaction_payment.compute_fee(chain.state, 100, 0, 0) == fee - 50_000
    assert chain.referendum(number).status == democracy.ENACTED


def test_the_proposal_with_the_most_money_behind_it_goes_first(chain: GovernanceChain) -> None:
    deposit = chain.figures.proposal_deposit
    chain.author(
        ("//Alice", democracy.Propose(LOWER_FEE, deposit)),
        ("//Bob", democracy.Propose(SetParameters("fees", (Change("base", 1_000),)), deposit)),
        ("//Charlie", democracy.Back(1)),
    )
    assert chain.until(ProposalEnded).proposal == 1
    assert chain.until(ProposalEnded).proposal == 0
    assert [chain.referendum(number).origin for number in (0, 1)] == ["public", "public"]


def test_a_larger_deposit_displaces_a_proposal_from_a_full_list() -> None:
    chain = GovernanceChain(launch_blocks=8)
    deposit = chain.figures.proposal_deposit
    for _ in range(2):
        chain.author(*[("//Alice", democracy.Propose(LOWER_FEE, deposit)) for _ in range(MAXIMUM_PROPOSALS // 2)])
    chain.reject("//Bob", democracy.Propose(LOWER_FEE, deposit), "DepositTooSmall")
    chain.submit("//Bob", democracy.Propose(LOWER_FEE, deposit + 1))
    (ended,) = chain.events(ProposalEnded)
    assert (ended.proposal, ended.launched) == (MAXIMUM_PROPOSALS - 1, False)
    assert chain.until(ProposalEnded).proposal == MAXIMUM_PROPOSALS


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
def test_a_forbidden_change_cannot_be_proposed(chain: GovernanceChain, decision: democracy.Decision, code: str) -> None:
    chain.reject("//Alice", democracy.Propose(decision, chain.figures.proposal_deposit), code)


def test_dependent_parameters_change_together() -> None:
    chain = GovernanceChain(voting_blocks=60, urgent_blocks=20)
    shorter, both = Change("voting_blocks", 30), Change("urgent_blocks", 5)
    chain.submit("//Alice", democracy.Propose(SetParameters("governance", (shorter,)), 10 * TOKEN))
    state = chain.state
    governance.FIGURES.put(state, chain.figures.__class__(**{**_fields(chain.figures), "urgent_blocks": 40}))
    chain.backend.apply(state.changes())
    chain.reject("//Alice", democracy.Propose(SetParameters("governance", (shorter,)), 10 * TOKEN), "OutOfBounds")
    chain.submit("//Alice", democracy.Propose(SetParameters("governance", (shorter, both)), 10 * TOKEN))


def _fields(record: governance.storage.GovernanceParameters) -> dict[str, int]:
    return {name: getattr(record, name) for name in record.__struct_fields__}


def test_a_proposal_that_another_referendum_has_invalidated_changes_nothing(chain: GovernanceChain) -> None:
    for suri in ("//Alice", "//Bob"):
        chain.submit(suri, democracy.Propose(LOWER_FEE, chain.figures.proposal_deposit))
    for number in (0, 1):
        assert chain.until(ReferendumBegan).referendum == number
        chain.vote("//Charlie", 10, number=number)
    chain.until(ReferendumEnacted)
    failed = chain.until(EnactmentFailed)
    assert (failed.pallet, failed.code) == ("governance", "NoChange")
    assert chain.referendum(1).status == democracy.FAILED


def test_a_referendum_can_cancel_another_and_unlocks_its_votes() -> None:
    chain = GovernanceChain(voting_blocks=16, launch_blocks=2)
    chain.put_to_vote(LOWER_FEE)
    chain.vote("//Bob", 100, conviction=6)
    state = chain.state
    governance.FIGURES.put(
        state, governance.parameters(state).__class__(**{**_fields(chain.figures), "voting_blocks": 4})
    )
    chain.backend.apply(state.changes())
    chain.put_to_vote(CancelReferendum(0))
    chain.vote("//Alice", 1, number=1)
    chain.until(ReferendumEnacted)
    assert chain.referendum(0).status == democracy.CANCELLED
    chain.reject("//Alice", democracy.Vote(0, True, 1, TOKEN), "UnknownReferendum")
    assert chain.clock < chain.referendum(0).end
    chain.submit("//Bob", Unlock())
    assert held(chain, "//Bob") == 0


@pytest.mark.parametrize(("delay", "status"), [(0, democracy.CANCELLED), (1, democracy.ENACTED)])
def test_a_result_is_cancelled_in_time_or_not_at_all(delay: int, status: str) -> None:
    """Where both are due in one block, the result whose vote ended first comes first."""
    chain = GovernanceChain(launch_blocks=2, voting_blocks=5, enactment_blocks=5)
    chain.put_to_vote(LOWER_FEE)
    chain.vote("//Bob", 10)
    state = chain.state
    governance.FIGURES.put(state, replace(chain.figures, enactment_blocks=delay))
    chain.backend.apply(state.changes())
    chain.put_to_vote(CancelReferendum(0))
    chain.vote("//Bob", 10, number=1)
    first, second = (chain.referendum(number) for number in (0, 1))
    assert first.end + first.delay == second.end + 1
    chain.until(ReferendumCancelled if delay == 0 else EnactmentFailed)
    assert chain.referendum(0).status == status


# --- votes and their tokens


def test_locks_overlap_and_the_largest_counts(chain: GovernanceChain) -> None:
    for suri in ("//Alice", "//Bob"):
        chain.submit(suri, democracy.Propose(LOWER_FEE, chain.figures.proposal_deposit))
    chain.until(ReferendumBegan)
    chain.until(ReferendumBegan)
    chain.vote("//Eve", 700, number=0)
    chain.vote("//Eve", 900, number=1)
    assert held(chain, "//Eve") == 900 * TOKEN
    chain.submit("//Eve", democracy.TakeBack(1))
    assert held(chain, "//Eve") == 700 * TOKEN


def test_losing_votes_unlock_at_once_and_winning_ones_after_their_conviction_period(chain: GovernanceChain) -> None:
    chain.put_to_vote(LOWER_FEE)
    chain.vote("//Bob", 500, conviction=2)
    chain.vote("//Charlie", 1, aye=False, conviction=6)
    chain.submit("//Bob", Unlock())
    assert held(chain, "//Bob") == 500 * TOKEN
    ended = chain.until(ReferendumEnded)
    assert ended.carried
    for suri in ("//Bob", "//Charlie"):
        chain.submit(suri, Unlock())
    assert (held(chain, "//Bob"), held(chain, "//Charlie")) == (500 * TOKEN, 0)
    free = chain.referendum().end + 2 * chain.figures.enactment_blocks
    while chain.clock < free - 1:
        chain.author()
    chain.submit("//Bob", Unlock())
    assert (chain.clock, held(chain, "//Bob")) == (free, 0)


def test_a_vote_cannot_exceed_the_balance_or_use_tokens_that_back_a_job(chain: GovernanceChain) -> None:
    chain.put_to_vote(LOWER_FEE)
    chain.reject("//Bob", democracy.Vote(0, True, 1, 2_000 * TOKEN), "InsufficientBalance")
    chain.reject("//Bob", democracy.Vote(0, True, 7, TOKEN), "BadVote")
    chain.reject("//Bob", democracy.Vote(0, True, 1, 0), "BadVote")
    chain.vote("//Bob", 900)
    chain.reject("//Bob", balances.Transfer(account("//Eve"), 200 * TOKEN), "InsufficientBalance")


def test_a_changed_vote_counts_once(chain: GovernanceChain) -> None:
    chain.put_to_vote(LOWER_FEE)
    chain.vote("//Bob", 100, conviction=3)
    chain.vote("//Bob", 40, aye=False, conviction=0)
    found = chain.referendum()
    assert (sum(found.ayes), found.nays[0]) == (0, 40 * TOKEN)
    chain.submit("//Bob", democracy.TakeBack(0))
    assert sum(chain.referendum().nays) == 0
    chain.reject("//Bob", democracy.TakeBack(0), "NoVote")


# --- delegates


def test_a_delegate_votes_with_the_delegated_tokens() -> None:
    chain = GovernanceChain(voting_blocks=20)
    chain.put_to_vote(LOWER_FEE)
    chain.submit("//Bob", democracy.Delegate(account("//Charlie"), 3, 200 * TOKEN))
    chain.vote("//Charlie", 10, aye=False)
    chain.submit("//Dave", democracy.Delegate(account("//Charlie"), 0, 30 * TOKEN))
    assert chain.referendum().nays == (30 * TOKEN, 10 * TOKEN, 0, 200 * TOKEN, 0, 0, 0)
    chain.submit("//Bob", EndDelegation())
    assert chain.referendum().nays == (30 * TOKEN, 10 * TOKEN, 0, 0, 0, 0, 0)
    assert held(chain, "//Bob") == 200 * TOKEN
    chain.vote("//Bob", 200)
    chain.submit("//Bob", democracy.TakeBack(0))
    chain.skip(4 * chain.figures.enactment_blocks)
    chain.submit("//Bob", Unlock())
    assert held(chain, "//Bob") == 0


def test_delegations_make_no_chains_and_no_loops() -> None:
    chain = GovernanceChain(voting_blocks=20)
    chain.put_to_vote(LOWER_FEE)
    chain.reject("//Bob", democracy.Delegate(account("//Bob"), 1, TOKEN), "BadDelegate")
    chain.submit("//Bob", democracy.Delegate(account("//Charlie"), 1, TOKEN))
    chain.reject("//Charlie", democracy.Delegate(account("//Bob"), 1, TOKEN), "BadDelegate")
    chain.reject("//Dave", democracy.Delegate(account("//Bob"), 1, TOKEN), "BadDelegate")
    chain.reject("//Bob", democracy.Delegate(account("//Dave"), 1, TOKEN), "Delegating")
    chain.reject("//Bob", democracy.Vote(0, True, 1, TOKEN), "Delegating")
    chain.vote("//Charlie", 5)
    chain.reject("//Charlie", democracy.Delegate(account("//Dave"), 1, TOKEN), "HasVotes")
    chain.submit("//Charlie", democracy.TakeBack(0))
    chain.submit("//Charlie", democracy.Delegate(account("//Dave"), 1, TOKEN))
    chain.vote("//Dave", 7)
    assert sum(chain.referendum().ayes) == 8 * TOKEN  # Bob's vote rests while Charlie has none of its own
    chain.reject("//Eve", EndDelegation(), "NoVote")
