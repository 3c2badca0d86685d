"""What the segments of a proof say about a verdict that fails one of them."""

from __future__ import annotations

from solvent.bench.market.harness.accounts import account
from solvent.rpc.views.tasks import _segments
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import proofs, tasks
from tests.runtime.market.test_week_away import FULL, VERIFIER, Homes, catch_cheat


def test_a_verifier_that_fails_a_segment_vouches_for_no_other() -> None:
    with Homes() as homes:
        task = catch_cheat(homes, "failed", FULL)
        proof = proofs.PROOFS.get(homes.state, task)
        segments = _segments(tasks.require_task(homes.state, task), proof, homes.board(task), 0)
    verifier = [to_ss58(account(VERIFIER))]
    assert [segment["segment"] for segment in segments if segment["failedBy"] == verifier] == [2]
    assert [segment["segment"] for segment in segments if segment["passedBy"] == verifier] == [0, 1, 3]
    assert not any(segment["vouchedBy"] for segment in segments)
