"""A tolerant task whose solver understates an update without being noticed."""

from __future__ import annotations

from solvent.runtime.pallets import disputes
from tests.scenarios.market import Market
from tests.scenarios.tiny import long_task
from tests.support.chain import account

VERIFIER1, VERIFIER2, WHISTLE = account("//Verifier1"), account("//Verifier2"), account("//Whistle")


def understate_unseen(market: Market) -> tuple[bytes, int]:
    """The first task in which a solver understates its leap and the verifier finds nothing in what it draws; and the
    dispute that a whistleblower has about that."""
    market.verifier("//Verifier1")
    market.solver("//Mallory", "understate")
    market.whistleblower("//Whistle")
    for salt in range(10):
        name = market.submit(long_task(salt))
        market.run(lambda name=name: bool(market.slashes(name)))  # type: ignore[misc]
        for number, dispute in market.chain.items(disputes.DISPUTES):
            if dispute.challenger == WHISTLE:
                return name, number
    raise AssertionError("one in twelve is drawn, and that was always the leap, or what followed from it")
