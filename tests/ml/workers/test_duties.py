"""What each role must do in each state of a task."""

from __future__ import annotations

from math import inf
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from solvent.ml.workers.duties import (
    URGENT,
    Duty,
    list_audit_duties,
    list_profile_checks,
    list_profile_duties,
    list_recheck_actions,
    list_recheck_duties,
    list_solver_duties,
    list_storage_duties,
)
from solvent.runtime.pallets.proofs import AuditStatus
from solvent.runtime.pallets.tasks import TaskStatus

DEADLINE = 900


def build_task(status: str = "auditing", mode: str = "exact") -> Any:
    spec = Mock(mode=mode, training_blocks=200)
    estimate = Mock(training_blocks=100, verdict_blocks=50)
    return SimpleNamespace(status=status, deadline=DEADLINE, spec=spec, estimate=estimate)


def summarize(duties: list[Duty]) -> list[tuple[str, float, bool]]:
    return [(duty.action, duty.deadline, duty.is_heavy) for duty in duties]


@pytest.mark.parametrize("mode", ["exact", "tolerant"])
def test_a_solvers_duties_follow_from_the_tasks_status(mode: str) -> None:
    expected = {
        "assigned": [("accept", DEADLINE, False)],
        "training": [("train", DEADLINE, True)],
        "auditing": [("answer reports", DEADLINE, False)] if mode == "tolerant" else [],
        "disputed": [("deliver states", URGENT, False), ("defend", URGENT, False)],
    }
    for status in TaskStatus:
        assert summarize(list_solver_duties(build_task(status.value, mode))) == expected.get(status.value, [])


def test_a_training_has_the_longer_of_the_asked_and_the_estimated_time() -> None:
    assert [duty.blocks for duty in list_solver_duties(build_task("training"))] == [200]


def test_no_duty_of_a_disputed_solver_waits_for_another() -> None:
    task = build_task("disputed")
    duties = [*list_solver_duties(task), *list_storage_duties(task, lacks_states=True, is_published=False)]
    assert len({duty.job for duty in duties}) == 3
    assert {duty.deadline for duty in duties} == {URGENT}


def test_a_proof_is_published_again_only_once_it_is_whole() -> None:
    task = build_task()
    assert summarize(list_storage_duties(task, True, False)) == [("restore states", DEADLINE, False)]
    assert summarize(list_storage_duties(task, False, False)) == [("republish", DEADLINE, False)]
    assert not list_storage_duties(task, False, True)


def test_only_a_verdict_waits_for_a_slot_and_only_disputes_are_urgent() -> None:
    expected = {status: [("audit", 7, False)] for status in ("drawn", "sealed", "called", "passed", "failed")}
    expected |= {status: [("audit", URGENT, False)] for status in ("disputing", "accusing")}
    expected["opened"] = [("audit", 7, True)]
    for status in AuditStatus:
        duties = list_audit_duties(build_task(), Mock(status=status.value, deadline=7), is_urgent=False)
        assert summarize(duties) == expected.get(status.value, [])


def test_a_dispute_move_does_not_wait_for_a_slot_with_its_audits_verdict() -> None:
    duties = list_audit_duties(build_task(), Mock(status="opened", deadline=7), is_urgent=True)
    assert duties == [Duty("audit", URGENT, status="opened")]


@pytest.mark.parametrize(("status", "heavy"), [("drawn", [False]), ("accepted", []), ("opened", [True])])
def test_a_profile_waits_for_a_slot_only_to_measure(status: str, heavy: list[bool]) -> None:
    assert [duty.is_heavy for duty in list_profile_duties(build_task(), Mock(status=status))] == heavy


def test_a_whistleblower_checks_a_profile_only_in_its_window_and_if_it_pays() -> None:
    assert summarize(list_profile_checks(True, True)) == [("check profile", inf, True)]
    assert not list_profile_checks(True, False)
    assert summarize(list_profile_checks(False, False)) == [("dispute profile", URGENT, False)]


def test_a_whistleblower_hurries_after_the_window_and_reveals_bets_in_a_job_of_their_own() -> None:
    assert summarize(list_recheck_duties(Mock(phase="window"), may_replay=True)) == [("recheck", inf, True)]
    assert summarize(list_recheck_duties(Mock(phase="hearing"), may_replay=False)) == [("recheck", URGENT, False)]
    recheck, reveal = list_recheck_duties(Mock(phase="revealing"), may_replay=False)
    assert (reveal.action, reveal.deadline) == ("reveal bets", URGENT)
    assert reveal.job != recheck.job


@pytest.mark.parametrize(
    ("phase", "commitments", "is_resumed", "is_challenger", "actions"),
    [
        ("window", 0, False, False, ["dispute", "check and bet"]),
        ("window", 0, True, False, ["dispute", "restore states", "restore bets", "check and bet"]),
        ("hearing", 1, True, True, ["reveal challenges", "dispute"]),
        ("revealing", 0, True, False, ["dispute", "restore bets"]),
        ("revealing", 0, True, True, ["dispute"]),
        ("revealing", 0, False, False, ["dispute"]),
    ],
)
def test_a_whistleblower_protects_its_bonds_before_its_bets(
    phase: str, commitments: int, is_resumed: bool, is_challenger: bool, actions: list[str]
) -> None:
    assert list_recheck_actions(Mock(phase=phase, commitments=commitments), is_resumed, is_challenger) == actions
