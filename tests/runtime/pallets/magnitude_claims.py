"""A market whose solver claims magnitudes, and the calls that dispute them."""

from __future__ import annotations

from solvent.runtime.codec import Record
from solvent.runtime.pallets import disputes, magnitudes
from tests.runtime.market.market import WHISTLEBLOWERS, bits
from tests.runtime.market.tolerant import Tolerant, tensor
from tests.support.chain import account

ANNA, BERT = WHISTLEBLOWERS
SALT = bytes(range(32))


class ClaimedMagnitudesMarket(Tolerant):
    """A solver says something else than that all segments moved alike."""

    __test__ = False
    claimed: tuple[int, ...] = tuple(map(bits, (3.0, 2.0, 9.0, 2.5)))

    def magnitudes(self) -> tuple[int, ...]:
        return self.claimed


def commitment(market: Tolerant, who: str, segment: int) -> Record:
    return disputes.Commit(market.task, disputes.commitment_of(market.task, segment, SALT, account(who)))


def reveal_call(segment: int, number: int = 0) -> magnitudes.Reveal:
    """Of the states that the solver has registered."""
    return magnitudes.Reveal(number, segment, SALT, (tensor(f"end {segment - 1}"),), (tensor(f"end {segment}"),))
