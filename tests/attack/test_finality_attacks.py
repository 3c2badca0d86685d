"""Finality may stall and then jump. Nobody may lose by a deadline that passed in the jump."""

from __future__ import annotations

from solvent.runtime.pallets import disputes
from tests.runtime.dispute.dispute_market import ALICE, DisputeMarket
from tests.support.finality import finalized_by


def test_a_jump_of_finality_over_the_whole_hearing_leaves_time_to_reveal() -> None:
    """Whoever can hold up finality for the length of a hearing would save a false proof, and take honest bonds."""
    market = DisputeMarket(reveal_blocks=6)
    market.submit(ALICE, market.commitment())
    market.to_hearing()
    began = market.board.window
    with finalized_by(lambda parent: began - 1 if parent < began + 20 else parent):
        market.skip(18)
        market.reject(ALICE, market.reveal_call(), "NotHeardYet")
        while not market.number > began + 21:
            market.skip(1)
        assert market.board.commitments == 1
        market.submit(ALICE, market.reveal_call())
    market.skip(20)  # the clock of deadlines catches up, two blocks in each
    market.play()
    assert market.dispute().status == disputes.CHALLENGER_WON
    assert market.voided().share > 0
