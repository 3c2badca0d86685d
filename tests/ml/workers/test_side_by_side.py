"""An audit's segments are replayed at the same time, within the worker's limits, and to the same outcome."""

from __future__ import annotations

import gc
import math
import threading
import weakref
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from solvent.bench.market.harness.tasks import TinyTask
from solvent.ml.training.cancellation import is_cancelled
from solvent.ml.training.replay import StepRunner
from solvent.ml.workers.audit import replaying, side_by_side
from solvent.ml.workers.audit.withheld_checkpoints import StateMissing
from solvent.ml.workers.resources import compute, limits
from solvent.ml.workers.resources.limits import Need
from solvent.ml.workers.solving import training
from solvent.runtime.pallets import disputes, proofs
from tests.scenarios.audits import Audit, Slots
from tests.scenarios.market import Market
from tests.scenarios.tiny import INTERVAL, STEPS, tiny_task, tolerant_task
from tests.support.waiting import until

PATIENCE = 60.0
OTHER_TASK = bytes(32)


class Steps:
    """Counts the steps of replays in their own threads, and calls a hook before each. Mutable."""

    def __init__(self) -> None:
        self.counts = Counter[int]()
        self.hook: Callable[[int], object] = lambda number: None
        self.runners = weakref.WeakSet[StepRunner]()

    def meet(self, *numbers: int) -> None:
        """Let the first runs of these steps wait for each other, so that they fail unless they run at the same time."""
        barrier = threading.Barrier(len(numbers), timeout=PATIENCE)
        self.hook = lambda number: number in numbers and self.counts[number] == 1 and barrier.wait()


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> Steps:
    watched = Steps()
    advance = StepRunner.advance

    def watch(runner: StepRunner, number: int) -> Any:
        if threading.current_thread().name == "replay":
            watched.counts[number] += 1
            watched.runners.add(runner)
            watched.hook(number)
        return advance(runner, number)

    monkeypatch.setattr(StepRunner, "advance", watch)
    monkeypatch.setattr(side_by_side, "MIN_SEGMENT_GAS", 0)
    monkeypatch.setattr(compute, "count_cores", lambda: 4)
    return watched


@pytest.mark.extended
@pytest.mark.parametrize("task", [tiny_task(), tolerant_task("bf16", 100_000_000)], ids=["exact", "tolerant"])
def test_three_segments_run_at_once_and_the_chain_gets_the_same_audit(
    tmp_path: Path, steps: Steps, task: TinyTask, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Timed heartbeats would give the two chains different blocks, and so different beacons.
    monkeypatch.setattr(training, "HEARTBEAT_SECONDS", (math.inf, math.inf))
    steps.meet(0, INTERVAL, 2 * INTERVAL)
    found = []
    for slots in (1, 3):
        audit = Audit(tmp_path / str(slots), slots, task)
        assert audit.give_verdict() == []
        assert len(steps.counts) == (STEPS if slots > 1 else 0)
        notes = {path.name: path.read_bytes() for path in (audit.session.folder / audit.task_id.hex()).glob("*.note")}
        states = audit.verifier.auditor.inputs_of(audit.task_id, task.spec).store.roots()
        audit.market.run(lambda audit=audit: bool(audit.list_events("witness_opened")))
        found.append((notes, states, audit.market.chain.read(proofs.AUDITS, audit.task_id)))
        assert not audit.list_events("replaying_alone")
    assert found[0] == found[1]


def test_spare_runners_are_freed_without_a_garbage_collection(tmp_path: Path, steps: Steps) -> None:
    audit = Audit(tmp_path, 3)
    steps.meet(0, INTERVAL, 2 * INTERVAL)
    buffers = []
    meet = steps.hook
    steps.hook = lambda number: (
        meet(number),
        buffers.extend(weakref.ref(one.executor.at(0)._resident()) for one in [*steps.runners]),
    )
    gc.disable()
    try:
        audit.give_verdict()
        until(lambda: len({id(buffer()) for buffer in buffers if buffer() is not None}) == 1)
    finally:
        gc.enable()


@pytest.mark.extended
def test_the_first_false_segment_is_disputed_and_later_replays_are_cancelled(tmp_path: Path, steps: Steps) -> None:
    audit = Audit(tmp_path, 3, strategy="corrupt", step=INTERVAL + 1)
    has_begun = threading.Event()

    def hold_last_segment(number: int) -> None:
        if number == 2 * INTERVAL:
            has_begun.set()
            until(is_cancelled)
        assert has_begun.wait(PATIENCE)

    steps.hook = hold_last_segment
    assert audit.give_verdict() == [2]
    assert max(steps.counts) == 2 * INTERVAL
    assert not audit.list_events("replaying_alone")
    audit.market.run(lambda: bool(audit.market.task(audit.task_id).slashes))
    assert audit.market.dispute().status == disputes.CHALLENGER_WON


@pytest.mark.parametrize("limit", ["jobs", "cores", "memory", "free memory", "other job"])
def test_no_more_replays_run_than_the_limits_allow(
    tmp_path: Path, steps: Steps, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    audit = Audit(tmp_path, 2 if limit == "jobs" else 3)
    if limit == "cores":
        monkeypatch.setattr(compute, "count_cores", lambda: 2)
    elif limit == "memory":
        audit.limit_memory(2.9)
    elif limit == "free memory":
        monkeypatch.setattr(limits, "available_memory", audit.session.reservations.reserved_memory)
    elif limit == "other job":
        monkeypatch.setattr(Slots, "heavy", 2)
    start_next = side_by_side.SideBySide._start_next
    is_full = threading.Event()
    running = []

    def note_when_full(replays: side_by_side.SideBySide, awaited: int) -> bool:
        has_started = start_next(replays, awaited)
        if not has_started and not is_full.is_set():
            running.append(len(audit.session.compute.busy))
            is_full.set()
        return has_started

    monkeypatch.setattr(side_by_side.SideBySide, "_start_next", note_when_full)
    steps.hook = lambda _: is_full.wait(PATIENCE)
    assert audit.give_verdict() == []
    assert running == [2]
    assert steps.counts == Counter(range(STEPS))


def test_short_segments_are_replayed_one_at_a_time(
    tmp_path: Path, steps: Steps, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(side_by_side, "MIN_SEGMENT_GAS", tiny_task().program.gas * INTERVAL + 1)
    assert Audit(tmp_path, 3).give_verdict() == []
    assert not steps.counts


@pytest.mark.parametrize("need", ["memory", "slot", "dispute"])
def test_a_spare_stops_for_other_work_and_its_segment_is_replayed_again(
    tmp_path: Path, steps: Steps, need: str
) -> None:
    audit = Audit(tmp_path, 2)
    audit.limit_memory(2)
    session = audit.session
    has_stopped = threading.Event()
    other_job = threading.Thread(target=session.compute.run, args=(OTHER_TASK, has_stopped.wait, PATIENCE))

    def interrupt_spare(number: int) -> None:
        if number == 0:
            assert has_stopped.wait(PATIENCE)
            until(lambda: not other_job.is_alive())
        if number != INTERVAL or has_stopped.is_set():
            return
        assert not is_cancelled()
        if need == "memory":
            session.reservations.admit(OTHER_TASK, Need(session.reservations.reserved_memory(), 0))
        elif need == "dispute":
            session.compute.allocation(OTHER_TASK).is_disputed = True
        else:
            other_job.start()
        until(is_cancelled)
        has_stopped.set()

    steps.hook = interrupt_spare
    assert audit.give_verdict() == []
    assert steps.counts == Counter([*range(STEPS), INTERVAL])
    assert not audit.list_events("replaying_alone")


@pytest.mark.parametrize("number", [1, INTERVAL + 1], ids=["first", "spare"])
def test_after_a_failed_replay_the_same_job_gives_the_verdict(tmp_path: Path, steps: Steps, number: int) -> None:
    audit = Audit(tmp_path, 3)

    def fail(step: int) -> None:
        if step == number:
            raise MemoryError("no room for a buffer")

    steps.hook = fail
    assert audit.give_verdict() == []
    assert [event["reason"] for event in audit.list_events("replaying_alone")] == ["MemoryError: no room for a buffer"]
    assert sorted(event["segment"] for event in audit.list_events("segment_replayed")) == [0, 1, 2, 3]


def test_a_replay_that_fails_while_the_audit_looks_for_the_next_is_not_started_again(
    tmp_path: Path, steps: Steps, monkeypatch: pytest.MonkeyPatch
) -> None:
    audit = Audit(tmp_path, 3)
    start_next = side_by_side.SideBySide._start_next
    is_looking = threading.Event()

    def fail(step: int) -> None:
        assert is_looking.wait(PATIENCE)
        raise MemoryError("no room for a buffer")

    def start_after_the_failure(replays: side_by_side.SideBySide, awaited: int) -> bool:
        if replays._lanes:
            is_looking.set()
            replays.join()
        return start_next(replays, awaited)

    steps.hook = fail
    monkeypatch.setattr(side_by_side.SideBySide, "_start_next", start_after_the_failure)
    assert audit.give_verdict() == []
    assert steps.counts == {0: 1}


def withhold(monkeypatch: pytest.MonkeyPatch, segment: int, times: int) -> list[int]:
    """Let the first downloads of a segment's state fail, and return the list of the segments that were asked for."""
    asked = []
    fetch_start = replaying.fetch_start

    def fetch(*arguments: Any) -> Any:
        asked.append(arguments[-1])
        if asked[-1] == segment and asked.count(segment) <= times:
            raise StateMissing(segment, "not uploaded yet")
        return fetch_start(*arguments)

    monkeypatch.setattr(replaying, "fetch_start", fetch)
    return asked


def test_a_state_that_arrives_late_joins_the_replays(
    tmp_path: Path, steps: Steps, monkeypatch: pytest.MonkeyPatch
) -> None:
    audit = Audit(tmp_path, 3)
    monkeypatch.setattr(side_by_side, "AGAIN_SECONDS", 0.0)
    monkeypatch.setattr(side_by_side, "LOOK_SECONDS", 0.0)
    asked = withhold(monkeypatch, segment=2, times=2)
    steps.meet(0, INTERVAL, 2 * INTERVAL)
    assert audit.give_verdict() == []
    assert asked == [1, 2, 2, 2, 3]
    assert not audit.list_events("replaying_alone")


@pytest.mark.parametrize("is_false", [False, True])
def test_a_withheld_state_is_demanded_only_if_the_segments_before_it_hold(
    tmp_path: Path, steps: Steps, monkeypatch: pytest.MonkeyPatch, is_false: bool
) -> None:
    audit = Audit(tmp_path, 3, **({"strategy": "corrupt", "step": 1} if is_false else {}))
    monkeypatch.setattr(side_by_side, "AGAIN_SECONDS", PATIENCE)
    asked = withhold(monkeypatch, segment=2, times=1)
    requests = []
    monkeypatch.setattr(
        audit.verifier.demander, "request_state", lambda *given: requests.append((given[3].segment, [*asked]))
    )
    steps.hook = lambda _: until(lambda: 2 in asked)
    assert audit.give_verdict() == ([1] if is_false else [])
    assert requests == ([] if is_false else [(2, [1, 2])])


@pytest.mark.extended
def test_a_whistleblower_replays_side_by_side_and_challenges_what_a_verifier_passed(
    tmp_path: Path, steps: Steps
) -> None:
    market = Market(tmp_path)
    market.verifier("//Verifier1", "rubber-stamp")
    market.solver("//Mallory", "corrupt", step=INTERVAL + 1)
    session = market.whistleblower("//Whistle", extra_segments=64, price=0).session
    object.__setattr__(session, "jobs", Slots(3, session.log))
    steps.meet(0, INTERVAL, 2 * INTERVAL)
    market.submit(tiny_task())
    market.run(lambda: "challenge_committed" in session.log.names())
    assert [fields["wrong"] for event, fields in session.log.recent if event == "finding"] == [[2]]
    assert steps.counts == Counter(range(STEPS))
    assert "replaying_alone" not in session.log.names()
