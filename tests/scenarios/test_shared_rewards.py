"""A cheat with accomplices: they know without a replay what is wrong, and still cannot keep the reward from others."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from solvent.ml.adversaries.whistleblowers import whistleblower_strategy
from solvent.ml.workers.audit.commit_reveal import commit_challenge
from solvent.ml.workers.audit.withheld_checkpoints import StateMissing
from solvent.ml.workers.proved_task import ProvedTask
from solvent.ml.workers.whistleblower import Whistleblower
from solvent.runtime.pallets import disputes, proofs
from solvent.runtime.pallets.proofs import Board
from tests.scenarios.market import SHORT_CLOCKS, DirectChain, Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account

MALLORY, ACCOMPLICE, WHISTLE = account("//Mallory"), account("//Verifier1"), account("//Whistle")
FRIENDS = ("//Verifier2", "//Solver2")


class AccompliceOnAnotherSegment(Whistleblower):
    """Challenges the last wrong segment, where everybody else takes the first."""

    def _check_segments(self, proved: ProvedTask, board: Board) -> list[StateMissing]:
        segments: Sequence[int] = range(len(proved.proof.checkpoints))
        wrong = [segment for segment in segments if not self.auditor.holds(proved, segment)]
        commit_challenge(self.session, proved.id, proved.task.attempt, wrong[-1])
        return []


@pytest.mark.extended
def test_accomplices_on_the_same_segment_and_on_another_leave_the_whistleblower_its_share(tmp_path: Path) -> None:
    market = Market(tmp_path, DirectChain({"market": {"challenge_blocks": 20}} | SHORT_CLOCKS))
    market.verifier("//Verifier1", "rubber-stamp")
    market.solver("//Mallory", "wrong-rate")
    for suri, kind in zip(FRIENDS, (Whistleblower, AccompliceOnAnotherSegment), strict=True):
        market._join(suri, kind(market.session(suri, "whistleblower"), strategy=whistleblower_strategy("sham")))
    whistle = market.whistleblower("//Whistle", extra_segments=0)
    name = market.submit(tiny_task())
    market.run(lambda: bool(market.task(name).slashes))

    task, segments = market.task(name), dict[bytes, int]()
    for _, dispute in market.chain.items(disputes.DISPUTES):
        assert dispute.status == "challenger_won"
        segments[dispute.challenger] = dispute.segment
    same, other = (account(suri) for suri in FRIENDS)
    assert segments[same] == segments[WHISTLE] != segments[other]
    stake = task.estimate.solver_lock
    payments = market.payments(name)
    assert {payments[who, "challenger"] for who in (WHISTLE, same, other)} == {stake // 8}
    assert market.slashes(name)[MALLORY] == stake
    assert market.slashes(name)[ACCOMPLICE] == task.estimate.verifier_lock
    loss = market.chain.read(proofs.LOSSES, proofs.LossKey(name, 1, MALLORY))
    assert proofs.share_of(loss, WHISTLE) == stake // 8
    market.run(lambda: "task_over" in whistle.session.log.names())
    logged = dict(whistle.session.log.recent)
    assert logged["task_over"]["earned"] == stake // 8, "the verifier fell silent, which rewards nobody"


@pytest.mark.extended
def test_a_solver_that_stops_sharing_its_states_once_it_is_challenged_still_loses(tmp_path: Path) -> None:
    market = Market(tmp_path, DirectChain(SHORT_CLOCKS))
    market.verifier("//Verifier1", "rubber-stamp")
    market.solver("//Mallory", "corrupt", step=6)
    market.whistleblower("//Whistle", extra_segments=0)
    name = market.submit(tiny_task())
    market.run(lambda: bool(market.chain.items(disputes.COMMITMENTS)))
    market.chain.blobs.clear()
    market.run(lambda: bool(market.task(name).slashes))
    verdict = market.chain.read(disputes.VERDICTS, 0)
    assert (market.dispute().segment, verdict.winner, verdict.reason) == (2, "challenger", "wrong_result")
    assert market.payments(name)[WHISTLE, "challenger"] == market.task(name).estimate.solver_lock // 2
