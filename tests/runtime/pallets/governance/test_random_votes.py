"""No vote halts the chain: random calls of governance between transfers and tasks' parameters.

After every block all pallets' checks hold, an importer reaches the same state, and no money came or went.
"""

from __future__ import annotations

import random

import pytest

from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.pallets import balances, council, democracy, governance, payments, system, treasury
from solvent.runtime.pallets.democracy import CancelReferendum, Decision, ScheduleRules, SetParameters
from solvent.runtime.pallets.democracy.storage import ReferendumEnacted
from solvent.runtime.pallets.governance import Change
from solvent.runtime.pallets.payments import Part, Pay
from solvent.runtime.parameters import TOKEN
from tests.runtime.pallets.governance.governance_chain import PEOPLE, GovernanceChain, shorten_periods
from tests.runtime.pallets.staking.network import Network
from tests.support.chain import CountedChain, TestChain, account

BLOCKS = 250


class RandomVoters:
    """People who do whatever the chain offers, also what makes no sense."""

    def __init__(self, chain: TestChain, seed: int) -> None:
        self.chain, self.draw = chain, random.Random(seed)

    def amount(self) -> int:
        quorum = governance.compute_quorum(self.chain.state, balances.ISSUANCE.get(self.chain.state))
        large = (tokens * TOKEN + quorum for tokens in (60, 200, 300))
        return self.draw.choice((TOKEN, 10 * TOKEN, *large, 0, 2**62))

    def someone(self) -> bytes:
        return account(self.draw.choice(PEOPLE))

    def number(self) -> int:
        """Mostly a referendum that runs."""
        running = democracy.RUNNING.get(self.chain.state)
        return self.draw.choice((*running, *running, *running, self.draw.randrange(10)))

    def decision(self) -> Decision:
        draw = self.draw
        kind = draw.randrange(6)
        if kind == 0:
            height = draw.choice((0, self.chain.number + 5, 2**60))
            return ScheduleRules(system.REHEARSAL + draw.randint(-1, 1), height)
        if kind == 1:
            parts = tuple(Part(draw.randint(0, 9) * TOKEN, draw.randrange(9)) for _ in range(draw.randint(1, 3)))
            return Pay(self.someone(), parts, "for something")
        if kind == 2:
            return CancelReferendum(self.number())
        bounds = governance.bounds_for("dev")
        group = draw.choice(("fees", "market", "governance"))
        chosen = draw.sample([bound for bound in bounds if bound.group == group], draw.randint(1, 3))
        values = (draw.choice((*(one.lowest, one.highest) * 4, one.highest + 1)) for one in chosen)
        changes = (Change(one.name, max(value, 0)) for one, value in zip(chosen, values, strict=True))
        return SetParameters(group, tuple(changes))

    def action(self) -> council.Action:
        kind = self.draw.randrange(4)
        if kind < 2:
            return council.PutToVote(self.decision(), kind == 1)
        request = self.draw.choice((*payments.WAITING.get(self.chain.state), 0))
        return (council.ApprovePayment if kind == 2 else council.RejectPayment)(request)

    def call(self) -> object:
        draw = self.draw
        aye, conviction = draw.random() < 0.95, draw.randrange(8)
        names = tuple(draw.sample([account(suri) for suri in PEOPLE], draw.randrange(4)))
        open_motions = list(council.MOTIONS.keys(self.chain.state)) or [0]
        choices = (
            *(lambda: democracy.Propose(self.decision(), draw.choice((5, 10, 20)) * TOKEN),) * 3,
            lambda: democracy.Back(draw.choice((*democracy.WAITING.get(self.chain.state), 0))),
            *(lambda: democracy.Vote(self.number(), aye, conviction, self.amount()),) * 8,
            lambda: democracy.TakeBack(self.number()),
            lambda: democracy.Delegate(self.someone(), conviction, self.amount()),
            *(democracy.EndDelegation,) * 3,
            democracy.Unlock,
            council.Stand,
            lambda: council.Elect(names, self.amount()),
            lambda: council.Move(self.action()),
            lambda: council.Speak(draw.choice(open_motions), aye),
            lambda: payments.Ask(Pay(self.someone(), (Part(self.amount(), draw.randrange(9)),), "for something")),
            lambda: balances.Transfer(draw.choice((treasury.ACCOUNT, self.someone())), 5 * TOKEN),
        )
        return council.Retire() if draw.random() < 0.02 else draw.choice(choices)()


class ValidatorGovernanceChain(CountedChain, Network):
    """Several validators make blocks in turn, and what is final is behind."""

    def __init__(self, **figures: int) -> None:
        super().__init__()
        shorten_periods(self, **figures)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["ValidatorGovernanceChain-4"])
@pytest.mark.parametrize(
    ("kind", "seed"),
    [
        (GovernanceChain, 1),
        (GovernanceChain, 2),
        (GovernanceChain, 3),
        (ValidatorGovernanceChain, 4),
        (ValidatorGovernanceChain, 6),
    ],
)
def test_no_sequence_of_votes_halts_the_chain(
    kind: type[GovernanceChain | ValidatorGovernanceChain], seed: int
) -> None:
    chain = kind(launch_blocks=3, voting_blocks=5)
    crowd, done, kinds = RandomVoters(chain, seed), 0, set[type]()
    for _ in range(BLOCKS):
        suris = crowd.draw.sample(PEOPLE, crowd.draw.randrange(5))
        try:
            receipts = chain.author(*((suri, crowd.call()) for suri in suris))  # type: ignore[misc]
        except InvalidExtrinsic as error:
            if error.code != "unaffordable":
                raise
            continue  # who has locked all it has cannot pay the fee
        done += sum(receipt.ok for receipt in receipts)
        for event in chain.events(ReferendumEnacted):
            found = democracy.REFERENDA.get(chain.state, event.referendum)
            kinds.add(type(found.decision))  # type: ignore[union-attr]
    assert done > BLOCKS // 4
    assert len(kinds) > 1, "next to nothing was decided"
