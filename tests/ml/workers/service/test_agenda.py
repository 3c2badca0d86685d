"""The order of a turn's jobs, and what an error leaves undisturbed."""

from __future__ import annotations

import io
import threading
from collections.abc import Iterator
from unittest.mock import Mock

import pytest

from solvent.client import NodeUnreachable
from solvent.ml.training.cancellation import stop_if_cancelled
from solvent.ml.workers.duties import Duty
from solvent.ml.workers.proved_task import TaskEntry
from solvent.ml.workers.service.agenda import Assignments, Attempts, do_all, do_first, do_unless, plan_jobs, start_jobs
from solvent.ml.workers.service.jobs import ThreadedJobs
from solvent.ml.workers.telemetry.event_log import EventLog

BROKEN, OTHER = bytes(32), bytes(range(32))


def test_any_error_in_planning_is_logged_once_and_other_tasks_run() -> None:
    log = EventLog("solver", stream=io.StringIO())
    jobs = ThreadedJobs(1, log)
    perform = Mock(return_value=False)

    def list_duties(entry: TaskEntry) -> Iterator[Duty]:
        yield Duty("defend")
        if entry.id == BROKEN:
            raise KeyError("unforeseen")

    for _ in range(2):
        start_jobs(jobs, plan_jobs(Mock(), {BROKEN: Mock(), OTHER: Mock()}, list_duties, perform))
        jobs.stop()
    assert sorted(call.args[0].id for call in perform.call_args_list) == [BROKEN, BROKEN, OTHER, OTHER]
    assert [(event, fields["task"]) for event, fields in log.recent] == [("refused", BROKEN.hex())]


def test_an_outage_is_no_error_of_one_task() -> None:
    with pytest.raises(NodeUnreachable):
        plan_jobs(Mock(), {BROKEN: Mock()}, Mock(side_effect=NodeUnreachable("down")), Mock())


def test_jobs_start_by_deadline_and_an_overdue_one_takes_no_slot() -> None:
    session = Mock(may_queue=lambda deadline, blocks: deadline > blocks)
    session.jobs.run.return_value = False
    duties = [Duty("train", deadline, True, 50, job) for deadline, job in ((90, b"late"), (10, b"overdue"))]
    start_jobs(session.jobs, plan_jobs(session, {OTHER: Mock()}, lambda _: duties, Mock()))
    started = [(call.args[0], call.args[2]) for call in session.jobs.run.call_args_list]
    assert started == [(OTHER + b"overdue", False), (OTHER + b"late", True)]


def test_a_thread_that_cannot_start_fails_only_its_job(monkeypatch: pytest.MonkeyPatch) -> None:
    jobs = ThreadedJobs(1, EventLog("solver", stream=io.StringIO()))
    monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError("can't start new thread")))
    assert not jobs.run(BROKEN, Mock(), heavy=True)
    assert list(jobs.failures) == [BROKEN]
    assert not jobs.heavy


def test_a_failing_duty_is_reported_only_when_the_others_are_done() -> None:
    failing = Mock(side_effect=OSError("the disk is full"))
    due = Mock(return_value=True)
    assert do_first([failing, due, due])
    assert due.call_count == 1
    assert do_all([due, failing, due])
    assert due.call_count == 3
    with pytest.raises(OSError, match="disk is full"):
        do_first([failing, Mock(side_effect=KeyError), Mock(return_value=False)])


def test_a_replay_gives_way_at_its_next_step() -> None:
    steps = []

    def replay() -> bool:
        for step in range(5):
            stop_if_cancelled()
            steps.append(step)
        return False

    assert do_unless(lambda: len(steps) == 2, lambda: do_first([replay, pytest.fail]))
    assert steps == [0, 1]


def test_an_id_that_was_submitted_again_keeps_no_cached_data() -> None:
    attempts = Attempts()
    task = Mock(submitter=b"first", attempt=1, pooled=5)
    assert attempts.update({BROKEN: task, OTHER: task}) == {BROKEN, OTHER}
    assert attempts.update({BROKEN: Mock(submitter=b"first", attempt=1, pooled=900), OTHER: task}) == {OTHER}


def test_a_node_that_is_catching_up_takes_no_task_away() -> None:
    assignments = Assignments()
    assignments.update([b"task"], block=50)
    assignments.update([], block=20)
    assert not assignments.is_lost(b"task")
    assignments.update([], block=51)
    assert assignments.is_lost(b"task")
