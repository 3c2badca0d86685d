"""Attacks on the money and the bookkeeping around disputes."""

from __future__ import annotations

from functools import partial

import pytest

from solvent.runtime.pallets import disputes
from solvent.runtime.pallets.disputes import open_disputes
from solvent.runtime.state import Map, MemoryBackend, State
from tests.runtime.dispute.dispute_market import ALICE, HONEST, SALT, DisputeMarket
from tests.runtime.market.market import SOLVERS, VERIFIERS
from tests.support.chain import account


def test_openings_about_settled_proofs_get_no_block_space_reserved_for_disputes() -> None:
    market = DisputeMarket(HONEST)
    opening = market.commitment()
    definition = disputes.PALLET.calls["commit"]
    assert definition.is_operational(market.state, account(ALICE), opening)
    market.until("settled", blocks=200)
    assert not definition.is_operational(market.state, account(ALICE), opening)


@pytest.mark.extended
def test_the_bookkeeping_of_many_disputes_is_as_small_as_that_of_one() -> None:
    """Were they listed in one value, each opening would cost more than the one before, and in the end no node could
    decode the value, so that the hook that needs it would stop the chain."""
    market = DisputeMarket(clock_blocks=20)
    crowd = [suri for suri in (*SOLVERS, *VERIFIERS, ALICE) if suri not in (market.solver, *market.auditors())]
    challenges = [(who, segment) for who in crowd for segment in (2, 0, 1)]
    market.author(*[(who, market.commitment(who, segment)) for who, segment in challenges])
    market.to_hearing()
    market.author(*[(who, disputes.Reveal(place, segment, SALT)) for place, (who, segment) in enumerate(challenges)])
    count: int = disputes.NEXT.get(market.state)
    assert count == 3 * len(crowd) > 30
    values = [one for one in disputes.PALLET.storage.values() if isinstance(one, Map) and one is not disputes.GAMES]
    prefixes = [one.prefix for one in values]
    assert max(len(data) for key, data in market.backend.entries.items() if key[:16] in prefixes) < 400
    while market.record.status == "disputed":
        market.skip(1)
    assert {market.dispute(number).status for number in range(count)} == {"challenger_won"}
    assert disputes.LINES.get(market.state, market.task) is None


def test_disputes_can_be_removed_from_the_start_middle_and_end_of_a_queue() -> None:
    state, task = State(MemoryBackend()), bytes(32)
    for number in range(6):
        open_disputes.join(state, task, number)
    for number, left in ((0, [1, 2, 3, 4, 5]), (3, [1, 2, 4, 5]), (5, [1, 2, 4]), (2, [1, 4]), (4, [1]), (1, [])):
        open_disputes.leave(state, task, number)
        assert list(open_disputes.walk(disputes.LINES.get(state, task), partial(disputes.LINKS.get, state))) == left
    assert not list(disputes.LINKS.items(state))
