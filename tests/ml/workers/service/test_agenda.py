"""The order of a turn's jobs, and what an error leaves undisturbed."""

from __future__ import annotations

import io
import threading
from unittest.mock import Mock

import pytest

from solvent.client import NodeUnreachable
from solvent.ml.training.cancellation import stop_if_cancelled
from solvent.ml.workers.service.agenda import Agenda, Attempts, do_all, do_first, do_unless
from solvent.ml.workers.service.jobs import ThreadedJobs
from solvent.ml.workers.telemetry.event_log import EventLog

BROKEN, OTHER = bytes(32), bytes(range(32))


def test_any_error_in_planning_is_logged_once_and_other_tasks_run() -> None:
    log = EventLog("solver", stream=io.StringIO())
    jobs = ThreadedJobs(1, log)
    work = Mock(return_value=False)
    for _ in range(2):
        agenda = Agenda(jobs)
        with agenda.planning(BROKEN):
            raise KeyError("unforeseen")
        agenda.add(OTHER, work)
        agenda.start()
        jobs.stop()
    assert work.call_count == 2
    assert [(event, fields["task"]) for event, fields in log.recent] == [("refused", BROKEN.hex())]


def test_an_outage_is_no_error_of_one_task() -> None:
    with pytest.raises(NodeUnreachable), Agenda(Mock()).planning(BROKEN):
        raise NodeUnreachable("down")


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
