"""Whatever is committed to, revealed, disputed and left unsaid about a proof, in whatever order: every invariant holds
after every block, no unit is lost, whoever won has its share, and the task ends."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from solvent.runtime.codec import Record
from solvent.runtime.pallets import balances, disputes, proofs, tasks, workers
from solvent.runtime.pallets.proofs.rewards import compute_winner_share
from tests.runtime.market.endings import wait_until_nothing_is_at_stake
from tests.runtime.market.market import NAMES, SALT, WHISTLEBLOWERS, Market
from tests.support.chain import account

CROWD = (*WHISTLEBLOWERS, "//Solver6", "//Solver7")


class TimeoutDisputeMarket(Market):
    """Nobody has a replay here: every dispute is lost by the first who has nothing to say. Mutable."""

    __test__ = False

    def __init__(self) -> None:
        super().__init__(solvers=5, verifiers=6, verdict_blocks=12, challenge_blocks=6)
        self.hidden: dict[int, tuple[str, int]] = {}

    def other_parameters(self) -> dict[str, dict[str, Any]]:
        return {"disputes": {"clock_blocks": 5, "reveal_blocks": 8}}

    def act(self, kind: int) -> tuple[str, Record] | None:
        """What somebody does next: what is asked of him, rightly or not as ``kind`` says, or a challenge."""
        task, board = self.record, proofs.AUDITS.get(self.state, self.task)
        if task.status == "assigned":
            return self.solver, tasks.Accept(self.task)
        if task.status == "training":
            return self.solver, proofs.RegisterProof(self.task, self.checkpoints(task.attempt), (), bytes(32))
        if board is None or task.status not in proofs.LIVE_STATUSES:
            return None
        for audit in board.audits:
            verifier = NAMES[audit.verifier]
            if audit.status == "opened" and kind % 3:
                drawn = self.segments(verifier)
                return verifier, self.verdict(verifier, *(drawn[1:2] if kind % 7 == 0 else ()))
            if audit.status == "called":
                return verifier, self.witness_to_open(verifier)
            if audit.status == "failed" and kind % 5:
                return verifier, disputes.Open(self.task, audit.failed[0])
        return self.challenge(kind)

    def challenge(self, kind: int) -> tuple[str, Record]:
        """Commit to a challenge, or reveal one."""
        left = [number for number, _ in disputes.COMMITMENTS.items(self.state)]
        if left and kind % 4:
            number = left[kind % len(left)]
            who, segment = self.hidden[number]
            return who, disputes.Reveal(number, segment, SALT)
        who, segment = CROWD[kind % len(CROWD)], kind % 5
        self.hidden[disputes.NEXT_COMMITMENT.get(self.state)] = (who, segment)
        return who, disputes.Commit(self.task, disputes.commitment_of(self.task, segment, SALT, account(who)))

    def require_fair_shares(self) -> None:
        """Every proof that was voided in this block paid its winners by the rule: nothing for silence alone."""
        for event in self.events(proofs.ProofVoided):
            keys = (key for key in proofs.LOSSES.keys(self.state) if key.loser == event.solver)
            loss = proofs.LOSSES.get(self.state, max(keys, key=lambda key: key.attempt))
            share = compute_winner_share(self.record.estimate.solver_lock, len(event.challengers))
            assert event.share == (share if loss.refuted else 0)


@pytest.mark.extended
@pytest.mark.thorough
@settings(max_examples=4, deadline=None, derandomize=True, suppress_health_check=list(HealthCheck))
@given(st.lists(st.integers(0, 10_000), min_size=50, max_size=70))
def test_whatever_is_disputed_invariants_hold_and_the_task_ends(kinds: list[int]) -> None:
    market = TimeoutDisputeMarket()
    market.to_pooled()
    for kind in kinds:
        for verifier in market.auditors("drawn") if proofs.AUDITS.contains(market.state, market.task) else ():
            market.accept_audit(verifier)
        market.expose_all()
        act = market.act(kind)
        market.author(*([act] if act else []))
        market.require_fair_shares()
    for _ in range(120):
        market.skip(1)
        market.require_fair_shares()
    wait_until_nothing_is_at_stake(market, 200)
    assert all(one.status != "open" for _, one in disputes.DISPUTES.items(market.state))
    assert list(disputes.COMMITMENTS.items(market.state)) == list(workers.LOCKS.items(market.state)) == []
    assert not any(reason.startswith((b"commit:", b"dispute:")) for _, reason in balances.HOLDS.keys(market.state))
