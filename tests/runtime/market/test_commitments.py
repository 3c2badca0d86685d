"""Commitments that nobody reveals."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import replace
from solvent.runtime.pallets import disputes, proofs
from tests.runtime.market.market import FALSE, WHISTLEBLOWERS
from tests.runtime.pallets.jackpot.pot_markets import LIGHT, UnforcedPassMarket


@pytest.mark.extended
def test_an_unrevealed_commitment_does_not_wait_for_the_former_end_of_a_shortened_window() -> None:
    market = UnforcedPassMarket(LIGHT)
    market.open_witnesses()
    end = market.board.window

    def move_window(to: int) -> None:
        """As a demand does, and its delivery."""
        state = market.state
        proofs.AUDITS.put(state, market.task, replace(market.board, window=to))
        market._commit(state.changes())

    move_window(end + 10_000)
    market.submit(WHISTLEBLOWERS[0], disputes.Commit(market.task, FALSE))
    move_window(end)
    reveal = disputes.parameters(market.state).reveal_blocks
    market.until("settled", end - market.number + 2 * reveal + 4)
    assert market.number >= end + reveal
