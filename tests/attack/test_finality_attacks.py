"""Finality may stand still for long and then go on with a leap. Nobody may lose by what he had no time to do."""

from __future__ import annotations

from solvent.runtime.pallets import disputes
from tests.runtime.dispute.test_pallet import ALICE, Court
from tests.support.finality import finalized_by


def test_a_leap_of_finality_over_the_whole_hearing_leaves_time_to_reveal() -> None:
    """Whoever can hold up finality for the length of a hearing would save a false proof, and take honest bonds."""
    court = Court(reveal_blocks=6)
    court.submit(ALICE, court.commitment())
    court.to_hearing()
    began = court.board.window
    with finalized_by(lambda parent: began - 1 if parent < began + 20 else parent):
        court.skip(18)
        court.reject(ALICE, court.revelation(), "NotHeardYet")
        while not court.number > began + 21:
            court.skip(1)
        assert court.board.commitments == 1
        court.submit(ALICE, court.revelation())
    court.skip(20)  # the clock of deadlines catches up, two blocks in each
    court.play()
    assert court.dispute().status == disputes.CHALLENGER_WON
    assert court.voided().share > 0
