"""Replaying the segments of one audit at the same time, in job slots and memory that nothing else uses.

The audit still asks for its segments in order, so its verdict and its demands are those of one replay after another.
Later segments are replayed ahead, and leave their results in the `ResultCache`. Their states are downloaded in the
audit's own thread, one at a time.

One replay uses the task's own runner and reservation, and nothing interrupts it. Each further one is a *spare*: it has
a runner of its own in borrowed memory, and stops at its next step once another job needs its slot or that memory.
There are no spares while the worker has a dispute: on a cluster, a move would wait for their machines with its clock
running. If a replay fails, the audit computes the remaining segments itself.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from contextvars import copy_context
from dataclasses import dataclass, field
from typing import NamedTuple

from solvent.ml.training.cancellation import ReplayCancelled, cancelling_if, stop_if_cancelled
from solvent.ml.workers.audit.withheld_checkpoints import AGAIN_SECONDS
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.service.jobs import LONGEST_PAUSE, ThreadedJobs
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.telemetry.event_log import format_error

MIN_SEGMENT_GAS = 10**9
"""A segment with fewer operations takes milliseconds, and so less than building another runner."""
LOOK_SECONDS = 1.0
"""How often an audit looks whether a slot or memory has become free."""

Replay = Callable[[], bool]
"""Replays a segment and caches its result. Returns false if that result decides the audit."""
Prepare = Callable[[int, bool], Replay]
"""Given a segment and whether it is a spare, fetches what its replay starts from. Raises `StateMissing`."""


@dataclass
class _Lane:
    """A replay that runs. Mutable."""

    is_spare: bool
    is_cancelled: bool = False
    thread: threading.Thread = field(init=False)


class _Unprepared(NamedTuple):
    """Why a segment could not begin ahead of its turn, when on the monotonic clock, and the pause until another try."""

    error: Exception
    since: float
    pause: float


class SideBySide:
    """The replays of some training segments of a task. Mutable; one thread uses it, and must `close` it."""

    def __init__(self, session: Session, task_inputs: TaskInputs, segments: Sequence[int], prepare: Prepare) -> None:
        self._session = session
        self._task_inputs = task_inputs
        self._prepare = prepare
        self._slots = 1
        spec = task_inputs.spec
        segment_gas = task_inputs.steps.count_operations(spec.first_step, spec.checkpoint_interval)
        if len(segments) > 1 and segment_gas >= MIN_SEGMENT_GAS:
            self._slots = self._count_slots()
        self._unfinished = list(segments) if self._slots > 1 else []
        self._lanes: dict[int, _Lane] = {}
        self._unprepared: dict[int, _Unprepared] = {}
        self._is_decided = False
        self._has_failed = False
        self._lock = threading.Lock()
        self._lane_ended = threading.Event()

    def wait_for(self, segment: int) -> None:
        """Return once a segment's result is cached, or else the caller is to replay it, with the task's own runner.

        Segments are asked for in their order. Raises what preparing this one does; then it is left to the caller.
        """
        while True:
            stop_if_cancelled()
            self._lane_ended.clear()
            with self._lock:
                if segment not in self._unfinished:
                    return
                is_running = segment in self._lanes
            if self._has_failed and not is_running:
                self.close()
            elif not self._start_next(segment):
                self._lane_ended.wait(LOOK_SECONDS)

    def join(self) -> None:
        """Wait for the replays that run, and start no others."""
        with self._lock:
            lanes = list(self._lanes.values())
        for lane in lanes:
            lane.thread.join()

    def close(self) -> None:
        """Cancel the replays that run, and wait until they have stopped. All segments are then left to the caller."""
        with self._lock:
            self._unfinished.clear()
            for lane in self._lanes.values():
                lane.is_cancelled = True
        self.join()

    # -- Starting ---------------------------------------------------------------------------------------------------

    def _start_next(self, awaited: int) -> bool:
        """Start the first segment that does not run, and return whether that was possible."""
        self._slots = self._count_slots()
        with self._lock:
            segment = next((segment for segment in self._unfinished if segment not in self._lanes), None)
            is_spare = any(not lane.is_spare for lane in self._lanes.values())
            is_ahead = segment != awaited
            if segment is None or self._has_failed or (is_ahead and not self._may_run_ahead(segment)):
                return False
            if (is_spare or is_ahead) and not self._has_free_slot():
                return False
        borrowed = self._task_inputs.allocation.memory if is_spare else 0
        if borrowed and not self._session.reservations.borrow(borrowed):
            return False
        try:
            self._start(segment, _Lane(is_spare), self._prepare_once(segment, is_spare), borrowed)
        except Exception as error:
            self._session.reservations.give_back(borrowed)
            if not is_ahead:
                with self._lock:
                    self._unfinished.remove(segment)
                raise
            # An earlier segment may yet decide the audit. And a solver uploads a state only after the first request.
            earlier = self._unprepared.get(segment)
            pause = min(2 * earlier.pause, LONGEST_PAUSE) if earlier else AGAIN_SECONDS
            self._unprepared[segment] = _Unprepared(error, time.monotonic(), pause)
            return False
        return True

    def _prepare_once(self, segment: int, is_spare: bool) -> Replay:
        """Prepare a segment, unless that has just failed: a slow download must not be waited for twice in a row."""
        unprepared = self._unprepared.get(segment)
        if unprepared is not None and time.monotonic() < unprepared.since + AGAIN_SECONDS:
            raise unprepared.error
        return self._prepare(segment, is_spare)

    def _may_run_ahead(self, segment: int) -> bool:
        unprepared = self._unprepared.get(segment)
        is_pausing = unprepared is not None and time.monotonic() < unprepared.since + unprepared.pause
        return not (self._is_decided or is_pausing)

    def _start(self, segment: int, lane: _Lane, replay: Replay, borrowed: int) -> None:
        arguments = (self._run, segment, lane, replay, borrowed)
        lane.thread = threading.Thread(target=copy_context().run, args=arguments, name="replay", daemon=True)
        busy = self._session.compute.busy
        with self._lock:  # the lane cannot end before it is listed
            busy.add(lane.thread)
            try:
                lane.thread.start()
            except RuntimeError:  # there is no memory for its stack
                busy.discard(lane.thread)
                self._has_failed = True
                raise
            self._lanes[segment] = lane

    def _count_slots(self) -> int:
        jobs = self._session.jobs
        if not isinstance(jobs, ThreadedJobs) or self._session.compute.has_dispute:
            return 1
        return min(jobs.limit, self._task_inputs.allocation.count_slots(self._task_inputs.threads))

    def _has_free_slot(self) -> bool:
        """Return whether a slot is neither computing, nor kept by another job that is still downloading."""
        other_jobs = max(self._session.jobs.heavy - 1, 0)
        return max(len(self._session.compute.busy), other_jobs + len(self._lanes)) < self._slots

    # -- In a replay's thread ---------------------------------------------------------------------------------------

    def _run(self, segment: int, lane: _Lane, replay: Replay, borrowed: int) -> None:
        is_finished = False
        try:
            with cancelling_if(lambda: self._is_cancelled(lane)):
                if not replay():
                    self._is_decided = True
            is_finished = True
        except ReplayCancelled:
            pass
        except Exception as error:  # the audit repeats the segment, and so meets the error itself if it lasts
            self._has_failed = True
            self._session.log.warn("replaying_alone", task=self._task_inputs.task.hex(), reason=format_error(error))
        finally:
            self._session.reservations.give_back(borrowed)
            with self._lock:
                if is_finished and segment in self._unfinished:
                    self._unfinished.remove(segment)
                self._session.compute.busy.discard(lane.thread)
                del self._lanes[segment]
            self._lane_ended.set()

    def _is_cancelled(self, lane: _Lane) -> bool:
        if lane.is_cancelled or not lane.is_spare:
            return lane.is_cancelled
        busy = self._session.compute.busy
        must_stop = self._session.reservations.is_overdrawn or self._session.compute.has_dispute
        with self._lock:
            # The audit's last replay has the job's own slot.
            has_others = any(other is not lane and not other.is_cancelled for other in self._lanes.values())
            if must_stop or (has_others and len(busy) > self._slots):
                lane.is_cancelled = True
                busy.discard(lane.thread)  # at once, so that no more spares stop than must
        return lane.is_cancelled
