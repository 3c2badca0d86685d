"""Bonded tokens vote, once, and unbonding does not free them from their lock."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import pytest
from msgspec.structs import asdict

from solvent.runtime.codec import Record
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, blobs, council, democracy, governance, staking, system, tasks, workers
from solvent.runtime.pallets.blobs import holders
from solvent.runtime.pallets.governance.quorum import QUORUM
from solvent.runtime.pallets.tasks.accounting import hold_from_bond
from solvent.runtime.parameters import LIVE_AVAILABILITY, TOKEN
from tests.runtime.market.market import BOND, SOLVERS, Market
from tests.runtime.pallets.governance.governance_chain import LOWER_FEE, GovernanceChain, shorten_periods
from tests.runtime.pallets.staking.network import Network
from tests.support.chain import TestChain, account, pallet_of

VOTER, AMOUNT = "//Voter", 20_000 * TOKEN
WHO = account(VOTER)
BONDS: dict[str, tuple[Record, list[Record], list[Record]]] = {
    "validator": (staking.Bond(AMOUNT), [staking.Unbond(AMOUNT)], [staking.Withdraw()]),
    **{
        role: (workers.Register(role, AMOUNT, 400_000, 1), [workers.Unbond(role, AMOUNT)], [workers.Withdraw(role)])
        for role in workers.ROLES
    },
    "holder": (blobs.RegisterHolder(AMOUNT), [], [blobs.LeaveHolder()]),
}
"""Role -> the calls that bond, unbond and withdraw."""


class BondedVoterChain(Network, GovernanceChain):
    """A network with a running referendum. The voter has bonded all its tokens but one."""

    def __init__(self, role: str = "validator") -> None:
        self.stakes, self.skip_slots, self.lag, self.issuance = {"//Alice": 4_000 * TOKEN}, 0, 1, 0
        parameters = {
            "consensus": {"epoch_slots": 2, "era_sessions": 1, "unbonding_eras": 2},
            "market": {"unbonding_blocks": 2},
            "blobs": asdict(LIVE_AVAILABILITY),
        }
        TestChain.__init__(self, {VOTER: AMOUNT + TOKEN}, parameters)
        shorten_periods(self, voting_blocks=100, term_blocks=100, launch_blocks=2)
        in_block(self, lambda ctx: QUORUM.put(ctx.state, 0))  # so that one voter elects a council
        self.submit(VOTER, BONDS[role][0])
        self.put_to_vote(LOWER_FEE)

    def vote_with_all(self) -> None:
        calls = (council.Stand(), council.Elect((WHO,), AMOUNT), democracy.Vote(0, True, 1, AMOUNT))
        assert all(receipt.ok for receipt in self.author(*[(VOTER, call) for call in calls]))

    def slash(self, amount: int) -> None:
        in_block(self, lambda ctx: staking.slash(ctx, WHO, amount, account("//Bob")))


def in_block(chain: TestChain, action: Callable[[Context], object]) -> None:
    """Apply an action and the hooks that end a block, then check every invariant."""
    ctx = Context(chain.state, chain.number, system.CLOCK.get(chain.state), account("//Alice"), bytes(32))
    action(ctx)
    for pallet in (governance, democracy, council):
        for hook in pallet.PALLET.finalizers:
            hook(ctx)
    chain.backend.apply(ctx.state.changes())
    chain.check()


def test_every_bond_can_be_pledged() -> None:
    assert set(balances.BONDS) == {staking.REASON, blobs.HOLDER_REASON, *map(workers.bond_reason, workers.ROLES)}


@pytest.mark.parametrize("role", BONDS)
def test_a_bond_votes_once_and_stays_locked_when_it_is_withdrawn(role: str) -> None:
    chain, (_, unbond, withdraw) = BondedVoterChain(role), BONDS[role]
    chain.reject(VOTER, democracy.Vote(0, True, 1, AMOUNT + TOKEN), "InsufficientBalance")
    chain.vote_with_all()
    assert WHO in chain.until(council.storage.CouncilElected).members
    assert (council.support_of(chain.state, WHO), sum(chain.referendum().ayes)) == (AMOUNT, AMOUNT)
    assert (balances.pledged(chain.state, WHO), balances.held(chain.state, WHO, governance.REASON)) == (AMOUNT, 0)

    chain.author(*[(VOTER, call) for call in (*unbond, democracy.TakeBack(0), council.Elect((), 0))])
    chain.skip(10 if unbond else 0)
    *left, sent = chain.author(*[(VOTER, call) for call in (*withdraw, balances.Transfer(account("//Bob"), 2 * TOKEN))])
    assert all(receipt.ok for receipt in left)
    assert sent.error.code == "InsufficientBalance"
    assert (balances.bonded(chain.state, WHO), balances.held(chain.state, WHO, governance.REASON)) == (0, AMOUNT)


def test_only_the_pledged_part_of_a_bond_stays_locked() -> None:
    chain = BondedVoterChain("holder")
    chain.submit(VOTER, democracy.Vote(0, True, 1, 300 * TOKEN))
    chain.submit(VOTER, blobs.LeaveHolder())
    assert balances.account(chain.state, WHO).held == 300 * TOKEN
    chain.submit(VOTER, democracy.TakeBack(0))
    assert balances.account(chain.state, WHO).held == 0


@pytest.mark.parametrize("left", [AMOUNT // 4, 0])
def test_slashed_tokens_leave_every_vote_and_ballot(left: int) -> None:
    chain = BondedVoterChain()
    chain.submit("//Eve", democracy.Delegate(WHO, 1, TOKEN))
    chain.vote_with_all()
    chain.slash(AMOUNT - left)
    assert council.support_of(chain.state, WHO) == governance.backing(chain.state, WHO) == left
    assert sum(chain.referendum().ayes) == (left + TOKEN if left else 0)


@pytest.mark.parametrize("left", [AMOUNT // 4, 0])
def test_slashed_tokens_leave_a_delegation(left: int) -> None:
    chain = BondedVoterChain()
    chain.author((VOTER, democracy.Delegate(account("//Eve"), 3, AMOUNT)), ("//Eve", democracy.Vote(0, False, 1, 5)))
    chain.slash(AMOUNT - left)
    assert sum(chain.referendum().nays) == left + 5


def test_a_slash_of_tokens_that_do_not_vote_changes_no_vote() -> None:
    chain = BondedVoterChain()
    chain.submit(VOTER, democracy.Vote(0, True, 1, 300 * TOKEN))
    chain.slash(AMOUNT - 300 * TOKEN)
    assert sum(chain.referendum().ayes) == 300 * TOKEN


def test_a_slash_or_a_duty_takes_no_token_that_votes() -> None:
    market = Market()
    market.to_training()
    task, solver = tasks.require_task(market.state, market.task), market.solver
    idle = BOND - market.worker(solver).locked
    amount = idle + balances.spendable(market.state, task.solver) - TOKEN // 10
    market.submit(solver, council.Elect((WHO,), amount))
    assert balances.pledged(market.state, task.solver) == idle
    in_block(market, lambda ctx: hold_from_bond(ctx, task, task.solver, b"duty", TOKEN))
    assert balances.held(market.state, task.solver, b"duty") == 0, "the job has no reserve"
    in_block(market, lambda ctx: tasks.drop_solver(ctx, tasks.slash_worker(ctx, task, task.solver, [WHO])[0], ""))
    assert market.worker(solver).slashed == task.estimate.solver_lock
    assert council.support_of(market.state, WHO) == governance.backing(market.state, task.solver) == amount


def test_a_bond_that_votes_backs_no_job() -> None:
    market = Market(solvers=1)
    market.submit(SOLVERS[0], council.Elect((WHO,), BOND))
    market.to_pooled().skip(10)
    assert market.record.status == "pooled"
    market.submit(SOLVERS[0], council.Elect((WHO,), BOND - market.record.estimate.solver_lock))
    market.until("assigned")


def test_a_slashed_seat_takes_no_token_that_votes() -> None:
    chain, seat = BondedVoterChain("holder"), 1_000 * TOKEN
    chain.submit(VOTER, democracy.Vote(0, True, 1, AMOUNT - seat))
    assert [holders.can_take_seat(chain.state, WHO, lock, chain.number) for lock in (seat, seat + 1)] == [True, False]

    def lose_seat(ctx: Context) -> None:
        holders.take_seat(ctx, WHO, seat)
        holders.slash_seat(ctx, WHO, seat, account("//Bob"))

    in_block(chain, lose_seat)
    assert sum(chain.referendum().ayes) == balances.held(chain.state, WHO, governance.REASON) == AMOUNT - seat


def act_at_random(draw: random.Random, ctx: Context) -> None:
    """Bond, unbond, vote and get slashed in any order within one block."""
    for _ in range(draw.randrange(1, 6)):
        amount = draw.choice((1, 1_000, 5_000, 12_000, 19_000)) * TOKEN
        calls = (
            *(staking.Bond(amount), staking.BondMore(amount), staking.Unbond(amount), staking.Withdraw()),
            *(blobs.RegisterHolder(amount), blobs.LeaveHolder(), balances.Transfer(account("//Bob"), amount)),
            *(democracy.Vote(0, draw.random() < 0.5, 1, amount), democracy.TakeBack(0), democracy.Unlock()),
            *(democracy.Delegate(account("//Eve"), 1, amount), democracy.EndDelegation()),
            *(council.Elect((WHO, account("//Eve")), amount), council.Elect((), 0), council.Stand(), council.Retire()),
        )
        call = draw.choice(calls)
        with suppress(DispatchError), ctx.transaction():
            pallet_of(call).call_of(call).handler(ctx, WHO, call)
        if draw.random() < 0.1:
            staking.slash(ctx, WHO, amount, account("//Bob"))
        if draw.random() < 0.05:
            balances.transfer(ctx, account("//Bob"), WHO, amount)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["0"])
@pytest.mark.parametrize("seed", range(4))
def test_votes_never_exceed_the_tokens_behind_them(seed: int) -> None:
    chain, draw = BondedVoterChain(), random.Random(seed)
    chain.submit("//Eve", democracy.Vote(0, True, 1, 1))
    for _ in range(90):
        in_block(chain, partial(act_at_random, draw))
        chain.author()
        owned = balances.account(chain.state, WHO)
        assert 2 * council.support_of(chain.state, WHO) <= owned.held
        assert sum(chain.referendum().ayes) + sum(chain.referendum().nays) - 1 <= owned.held
