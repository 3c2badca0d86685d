"""What the segments of a proof say about a verdict that fails one of them."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.rpc.views.tasks import _segments
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.parameters import TOKEN

SUBMITTER, SOLVER, VERIFIER = "//Submitter", "//Solver", "//Verifier"


@pytest.mark.extended
def test_a_verifier_that_fails_a_segment_vouches_for_no_other() -> None:
    people = dict.fromkeys((SUBMITTER, SOLVER, VERIFIER), 1_000_000 * TOKEN)
    with PalletMarket(Rules.of(system.RULES_VERSION), "dev", people) as market:
        market.solver(SOLVER, bond=100_000 * TOKEN)
        market.verifier(VERIFIER, bond=100_000 * TOKEN)
        market.set_conduct(SOLVER, false_segments=(2,))
        task = market.submit(SUBMITTER, TaskTerms(segments=3, interval=2, audits=3))
        market.run(lambda: (board := proofs.AUDITS.get(market.state, task)) and any(a.failed for a in board.audits))
        proof, board = proofs.PROOFS.get(market.state, task), proofs.AUDITS.get(market.state, task)
        segments = _segments(tasks.require_task(market.state, task), proof, board, 0)
    verifier = [to_ss58(account(VERIFIER))]
    assert [segment["segment"] for segment in segments if segment["failedBy"] == verifier] == [2]
    assert [segment["segment"] for segment in segments if segment["passedBy"] == verifier] == [0, 1, 3]
    assert not any(segment["vouchedBy"] for segment in segments)
