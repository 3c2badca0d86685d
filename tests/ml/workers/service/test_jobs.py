"""Jobs beside a worker's turns: how many run, which wait, and what becomes of one that fails."""

from __future__ import annotations

import io
import random
import sys
import threading
from types import FrameType, SimpleNamespace
from typing import Any

import pytest

from solvent.client import NodeUnreachable
from solvent.ml.workers.service import jobs, wakeups
from solvent.ml.workers.service.jobs import ThreadedJobs
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.errors import SolventError

A, B, C = (bytes([number]) * 32 for number in range(3))
SECONDS = 20.0
"""How long a test waits for another thread before it fails."""


class Gate:
    """A job that waits until it is let through."""

    def __init__(self) -> None:
        self.begun, self.open = threading.Event(), threading.Event()

    def __call__(self) -> bool:
        self.begun.set()
        assert self.open.wait(SECONDS)
        return True


@pytest.fixture
def runner() -> ThreadedJobs:
    return ThreadedJobs(1, EventLog("solver", stream=io.StringIO()))


def finish(runner: ThreadedJobs, gate: Gate) -> None:
    gate.open.set()
    runner.stop()


def test_heavy_jobs_wait_for_a_slot_and_others_do_not(runner: ThreadedJobs) -> None:
    first, second, third = Gate(), Gate(), Gate()
    for task, gate, heavy in ((A, first, True), (B, second, True), (C, third, False)):
        assert not runner.run(task, gate, heavy)
    assert first.begun.wait(SECONDS)
    assert third.begun.wait(SECONDS)
    assert not second.begun.is_set()
    assert runner.heavy == 1
    third.open.set()
    finish(runner, first)
    runner.run(B, second, heavy=True)
    assert second.begun.wait(SECONDS)
    finish(runner, second)


def test_a_task_has_one_job_at_a_time(runner: ThreadedJobs) -> None:
    first, second = Gate(), Gate()
    runner.run(A, first)
    assert first.begun.wait(SECONDS)
    runner.run(A, second)
    finish(runner, first)
    assert not second.begun.is_set()


def test_sleep_ends_when_a_job_makes_progress(runner: ThreadedJobs) -> None:
    gate = Gate()
    runner.run(A, gate)
    gate.open.set()
    assert runner.rest(SECONDS)
    runner.stop()
    assert runner.heavy == 0


def rest_with_a_wakeup(runner: ThreadedJobs, line: int) -> list[bool]:
    """Rest three times, and ring before the ``line``-th line that `rest` executes, as another thread could.

    Return what the rests that ended after the ring have returned.
    """
    lines = 0
    results = []

    def interrupt(frame: FrameType, event: str, _: object) -> Any:
        nonlocal lines
        if frame.f_code is not ThreadedJobs.rest.__code__:
            return None
        if event == "line":
            lines += 1
            if lines == line:
                runner.wake()
        return interrupt

    tracer = sys.gettrace()
    sys.settrace(interrupt)
    try:
        while len(results) < 3:
            is_news = runner.rest(0)
            if lines >= line:
                results.append(is_news)
    finally:
        sys.settrace(tracer)
    return results


def test_no_wakeup_is_lost_wherever_it_interrupts_a_sleep(runner: ThreadedJobs) -> None:
    draw = random.Random(0)
    for _ in range(300):
        if draw.random() < 0.3:
            runner.wake()
        line = draw.randint(1, 12)
        results = rest_with_a_wakeup(runner, line)
        assert any(results), f"the ring before line {line} was lost"
        assert not results[-1], "a ring is reported only once"


def test_a_later_wake_time_does_not_replace_one_that_is_requested_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    timer = wakeups.WakeTimer()
    other_threads = [lambda: timer.within(1)]

    def read_clock() -> float:
        if other_threads:
            other_threads.pop()()
        return 100.0

    monkeypatch.setattr(wakeups, "time", SimpleNamespace(monotonic=read_clock))
    timer.within(60)
    assert timer.due == 101


def failing(error: BaseException, begun: list[int]) -> bool:
    begun.append(1)
    raise error


@pytest.mark.parametrize(
    "error", [SolventError("no"), OSError("disk full"), MemoryError("too much"), ValueError("an odd task")]
)
def test_a_failed_job_is_logged_once_and_retried_later(
    runner: ThreadedJobs, error: Exception, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = [0.0]
    monkeypatch.setattr(jobs.time, "monotonic", lambda: now[0])
    begun: list[int] = []
    for moment, expected in ((0.0, 1), (0.5, 1), (1.5, 2), (2.5, 2), (4.0, 3)):
        now[0] = moment
        runner.run(A, lambda: failing(error, begun))
        runner.stop()
        assert len(begun) == expected, moment
    assert runner._log.names() == ["refused"]


def test_a_job_that_lost_its_node_is_retried_at_once_without_a_log_entry(runner: ThreadedJobs) -> None:
    begun: list[int] = []
    for _ in range(2):
        runner.run(A, lambda: failing(NodeUnreachable("gone"), begun))
        runner.stop()
    assert (len(begun), runner._log.names()) == (2, [])


def test_a_bug_in_one_job_spares_the_others_and_is_logged_with_its_location(runner: ThreadedJobs) -> None:
    runner.run(A, lambda: failing(ZeroDivisionError("a bug"), []))
    runner.stop()
    [(_, fields)] = runner._log.recent
    assert "ZeroDivisionError: a bug" in str(fields["error"])
    assert "test_jobs.py" in str(fields["error"])
    begun: list[int] = []
    runner.run(B, lambda: bool(begun.append(1)))
    runner.stop()
    assert begun == [1]


def test_a_fatal_exception_in_a_job_ends_the_program(runner: ThreadedJobs) -> None:
    runner.run(A, lambda: failing(SystemExit(3), []))
    runner.stop()
    with pytest.raises(SystemExit):
        runner.run(B, lambda: True)
