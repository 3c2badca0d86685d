"""A chain whose votes end within a few blocks, with all money counted."""

from __future__ import annotations

from typing import Any, TypeVar

from solvent.runtime.codec import Record, replace
from solvent.runtime.governance_parameters import GovernanceParameters
from solvent.runtime.pallets import council, democracy, governance, system
from solvent.runtime.pallets.democracy import Referendum
from solvent.runtime.pallets.governance import Change
from solvent.runtime.parameters import TOKEN
from tests.support.chain import CountedChain, TestChain, account

R = TypeVar("R", bound=Record)
PEOPLE = ("//Alice", "//Bob", "//Charlie", "//Dave", "//Eve", "//Ferdie")
QUICK = {
    "launch_blocks": 4,
    "voting_blocks": 6,
    "urgent_blocks": 2,
    "enactment_blocks": 3,
    "term_blocks": 12,
    "motion_blocks": 5,
    "spend_blocks": 4,
}
LOWER_FEE = democracy.SetParameters("fees", (Change("base", 50_000),))


def shorten_periods(chain: TestChain, **overrides: int) -> None:
    """Let votes take a few blocks."""
    state = chain.state
    governance.FIGURES.put(state, replace(governance.parameters(state), **{**QUICK, **overrides}))
    democracy.NEXT_LAUNCH.put(state, governance.parameters(state).launch_blocks)
    council.TERM_END.put(state, 4)
    chain.backend.apply(state.changes())


class GovernanceChain(CountedChain):
    """Everybody in `PEOPLE` has 1,000 tokens."""

    def __init__(self, **overrides: int) -> None:
        super().__init__(balances=dict.fromkeys(PEOPLE, 1000 * TOKEN))
        shorten_periods(self, **overrides)

    @property
    def figures(self) -> GovernanceParameters:
        return governance.parameters(self.state)

    @property
    def clock(self) -> int:
        return system.CLOCK.get(self.state)

    def referendum(self, number: int = 0) -> Referendum:
        found = democracy.REFERENDA.get(self.state, number)
        assert found is not None
        return found

    def until(self, kind: type[R], blocks: int = 50) -> R:
        """Empty blocks until one has an event of that kind."""
        for _ in range(blocks):
            self.author()
            if self.events(kind):
                return self.events(kind)[0]  # type: ignore[no-any-return]
        raise AssertionError(f"no {kind.__name__} within {blocks} blocks")

    def put_to_vote(self, decision: Any, suri: str = "//Alice") -> int:
        """A public proposal that is alone; returns the referendum's number."""
        self.submit(suri, democracy.Propose(decision, self.figures.proposal_deposit))
        return int(self.until(democracy.storage.ReferendumBegan).referendum)

    def vote(self, suri: str, tokens: int, aye: bool = True, conviction: int = 1, number: int = 0) -> None:
        self.submit(suri, democracy.Vote(number, aye, conviction, tokens * TOKEN))

    def seat(self, *people: str) -> None:
        """Elect a council, with the first of them in front."""
        for suri in people:
            self.submit(suri, council.Stand())
        for place, suri in enumerate(people):
            self.submit(suri, council.Elect((account(suri),), (100 - place) * TOKEN))
        self.until(council.storage.CouncilElected)
