"""Whatever is reported, contested and left unsaid about a tolerant task, in whatever order: every invariant holds after
every block, no unit is lost, and the task ends."""

from __future__ import annotations

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from solvent.runtime.codec import Record
from solvent.runtime.pallets import disputes, proofs, reports, tasks
from tests.runtime.market.endings import wait_until_nothing_is_at_stake
from tests.runtime.market.market import NAMES, WHISTLEBLOWERS
from tests.runtime.market.tolerant import FAR, NEAR, Tolerant
from tests.runtime.pallets.report_challenges import challenge, reveal_call


def useful_act(market: Tolerant, kind: int) -> tuple[str, Record] | None:
    """What is asked of somebody now, done rightly or not as ``kind`` says."""
    task = market.record
    if task.status == "assigned":
        return NAMES[task.solver], tasks.Accept(market.task)
    if task.status == "training":
        return NAMES[task.solver], market.registration()
    if task.status not in proofs.LIVE_STATUSES:
        return None
    for audit in market.board.audits:
        verifier = NAMES[audit.verifier]
        if audit.status == "opened":
            left = [one for one in market.segments(verifier) if one and one not in audit.reported]
            if left:
                return verifier, market.report(verifier, left[0], FAR if kind % 5 == 0 else NEAR)
            return verifier, market.verdict(verifier)
        if audit.status == "called":
            return verifier, market.witness_to_open(verifier)
        if audit.status == "accusing" and kind % 3:
            return market.solver, market.contest(verifier, audit.failed[0], kind % 5)
    return None


def odd_act(market: Tolerant, who: str, kind: int) -> tuple[str, Record] | None:
    """What somebody might try at any time."""
    board = proofs.AUDITS.get(market.state, market.task)
    reported = [(NAMES[one.verifier], segment) for one in board.audits for segment in one.reported] if board else []
    if not reported:
        return None
    verifier, segment = reported[kind % len(reported)]
    number = disputes.NEXT_COMMITMENT.get(market.state)
    acts: list[Record] = [
        challenge(market, who, verifier, segment, kind % 4),
        reveal_call(market, verifier, segment, kind % 4, max(number - 1, 0)),
        market.contest(verifier, segment, kind % 4),
        market.report(verifier, segment),
    ]
    return who, acts[kind // 7 % len(acts)]


steps = st.lists(st.tuples(st.integers(0, 3), st.integers(0, 10_000)), min_size=50, max_size=80)


@pytest.mark.extended
@pytest.mark.thorough
@settings(max_examples=5, deadline=None, derandomize=True, suppress_health_check=list(HealthCheck))
@given(steps)
def test_whatever_is_reported_invariants_hold_and_the_task_ends(acts: list[tuple[int, int]]) -> None:
    market = Tolerant(solvers=4, verifiers=6, verdict_blocks=12)
    market.to_pooled()
    for sort, kind in acts:
        for verifier in market.auditors("drawn") if proofs.AUDITS.contains(market.state, market.task) else ():
            market.accept_audit(verifier)
        who = (*WHISTLEBLOWERS, "//Solver7")[kind % 3]
        found = useful_act(market, kind) if sort else odd_act(market, who, kind)
        market.author(*([found] if found else []))
        found_disputes = disputes.DISPUTES.items(market.state)
        waiting = [number for number, one in found_disputes if one.moves == 0 and one.deadline > market.number + 2]
        if kind % 4 == 0 and waiting and market.dispute(waiting[0]).status == "open":
            market.answer(waiting[0])
    market.skip(160)
    wait_until_nothing_is_at_stake(market, 200)
    assert reports.ACCUSATIONS.pending(market.state) == []
    assert all(one.status != "open" for _, one in disputes.DISPUTES.items(market.state))
