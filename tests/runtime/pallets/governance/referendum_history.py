"""A ledger with referenda in every stage, a council, and a treasury that pays."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from solvent.runtime.codec import Record
from solvent.runtime.pallets import balances, council, democracy, payments, system, treasury
from solvent.runtime.pallets.governance import Change
from solvent.runtime.pallets.payments import Part, Pay
from solvent.runtime.parameters import PARTS, TOKEN
from solvent.runtime.releases.versions import newest_version
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.scenarios.market import HOLDERS, RICH, SUBMITTER
from tests.support.chain import account

COUNCIL = ("//Alice", "//Bob", "//Charlie")
RUNNERS_UP = ("//Dave", "//Eve")
LOWER_FEE = democracy.SetParameters("fees", (Change("base", 50_000),))
MORE_FOR_AUTHORS = democracy.SetParameters("fees", (Change("treasury_share", PARTS // 2),))
LONGER_VOTES = democracy.SetParameters("governance", (Change("voting_blocks", 240), Change("term_blocks", 1_200)))
GIFT = 10_000 * TOKEN


def pay(suri: str, purpose: str, *parts: tuple[int, int]) -> Pay:
    """So many tokens each, after so many blocks."""
    return Pay(account(suri), tuple(Part(amount * TOKEN, after) for amount, after in parts), purpose)


class ReferendumHistory:
    """Referendum 0 has taken effect, 1 was turned down, 2 waits for its effect, and 3 and 4 can be voted in. Of what
    people asked of the treasury one thing is paid, one is owed in parts, and one waits for the council."""

    def __init__(self, folder: Path) -> None:
        self.chain = LedgerChain(rules=newest_version())
        self.chain.skip(1)
        self.submit(SUBMITTER, balances.Transfer(treasury.ACCOUNT, GIFT))
        for suri in (*COUNCIL, *RUNNERS_UP):
            self.submit(suri, council.Stand())
        for place, suri in enumerate((*COUNCIL, *RUNNERS_UP)):
            self.submit(
                RICH[place], council.Elect(tuple(map(account, COUNCIL[: place + 1])), (400 - 70 * place) * TOKEN)
            )
            self.submit(HOLDERS[place], council.Elect((account(suri),), (300 - 45 * place) * TOKEN))
        self.propose("//Alice", LOWER_FEE, "//Bob", "//Ferdie")
        self.until(lambda: democracy.RUNNING.get(self.chain.state))
        self.vote(0, ("//Alice", True, 2, 500_000), ("//Verifier", True, 1, 600_000), ("//Eve", False, 1, 90_000))
        self.submit("//Ferdie", payments.Ask(pay("//Ferdie", "Kernels for another processor", (120, 0))))
        self.decide(council.ApprovePayment(0))
        self.submit("//Dave", payments.Ask(pay("//Dave", "A course for newcomers", (90, 0), (90, 400), (60, 800))))
        self.decide(council.ApprovePayment(1))
        self.propose("//Eve", pay("//Eve", "A holiday", (1_500, 0)))
        self.until(lambda: len(democracy.RUNNING.get(self.chain.state)) == 2)
        self.vote(1, ("//Eve", True, 6, 90_000), ("//Bob", False, 1, 700_000))
        self.until(lambda: not democracy.RUNNING.get(self.chain.state))
        self.decide(council.PutToVote(democracy.ScheduleRules(system.REHEARSAL, 0), True))
        self.vote(2, ("//Verifier", True, 0, 400_000), ("//Bob", True, 1, 5_000))
        self.propose("//Ferdie", MORE_FOR_AUTHORS, "//Dave")
        self.until(lambda: 2 not in democracy.RUNNING.get(self.chain.state))
        self.until(lambda: len(democracy.RUNNING.get(self.chain.state)) == 1)
        self.decide(council.PutToVote(LONGER_VOTES, False))
        self.vote(3, ("//Verifier", True, 1, 400_000), ("//Ferdie", False, 1, 210_000), ("//Dave", True, 3, 50_000))
        self.submit("//Solver", democracy.Delegate(account("//Dave"), 1, 50_000 * TOKEN))
        self.propose("//Alice", democracy.SetParameters("market", (Change("listing_fee", 2 * TOKEN),)), "//Charlie")
        self.propose("//Bob", democracy.CancelReferendum(4))
        self.submit("//Eve", payments.Ask(pay("//Eve", "Two talks about disputes", (40, 0), (40, 300))))
        self.submit("//Bob", council.Move(council.ApprovePayment(2)))
        self.view = View(self.chain, folder)
        while self.view.indexes.advance():
            pass

    def submit(self, suri: str, args: Record) -> None:
        done = self.chain.submit(suri, args)
        assert done.ok, (suri, args, done.error)

    def until(self, happened: Any) -> None:
        for _ in range(1_000):
            if happened():
                return
            self.chain.skip(1)
        raise AssertionError("it did not happen within 1000 blocks")

    def propose(self, proposer: str, decision: Record, *backers: str) -> None:
        number = democracy.storage.PROPOSAL_COUNT.get(self.chain.state)
        self.submit(proposer, democracy.Propose(decision, 10 * TOKEN))
        for suri in backers:
            self.submit(suri, democracy.Back(number))

    def vote(self, referendum: int, *votes: tuple[str, bool, int, int]) -> None:
        for suri, aye, conviction, tokens in votes:
            self.submit(suri, democracy.Vote(referendum, aye, conviction, tokens * TOKEN))

    def decide(self, action: Record) -> None:
        """Let two of the three members want something, and the third one not."""
        number = council.storage.MOTION_COUNT.get(self.chain.state)
        self.submit(COUNCIL[0], council.Move(action))
        self.submit(COUNCIL[1], council.Speak(number, True))
        if council.MOTIONS.get(self.chain.state, number) is not None:
            self.submit(COUNCIL[2], council.Speak(number, False))

    def result(self, method: str, *params: Any) -> Any:
        response = ask(self.view, method, *params)
        assert "result" in response, response
        return response["result"]
