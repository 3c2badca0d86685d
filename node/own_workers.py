"""The workers that a development node runs itself, and how it slows its empty blocks for them.

Deadlines count blocks, and this node makes all of them. So its workers can promise any speed: while one of them
computes, the blocks that it has left are spread over more and more time. A short job never notices.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple, Protocol

from solvent.rpc.answers.node import OwnWorkerJson
from solvent.runtime.pallets import disputes, profiles, proofs, system, tasks
from solvent.runtime.pallets.profiles.storage import DRAWN, OPENED, PROFILES
from solvent.runtime.pallets.proofs.appointments import OWED
from solvent.runtime.pallets.proofs.storage import WINDOW
from solvent.runtime.pallets.tasks.storage import ASSIGNED, TRAINING
from solvent.runtime.state import State

WHISTLEBLOWER = "whistleblower"
TIME_AHEAD = 16
"""The time until a deadline is kept at this multiple of the time that the duty has taken so far."""
LONGEST_PAUSE = 30.0
"""Seconds between two blocks at most. A solver's heartbeats come as often, and the node stays healthy."""


class OwnWorker(Protocol):
    """A worker's process, as the node that started it sees it."""

    role: str
    account: bytes

    def is_busy(self) -> bool:
        """Return whether it responds, and runs a job."""

    def describe(self, state: State) -> OwnWorkerJson:
        """Return whether it takes tasks, and what fails."""


class _Duty(NamedTuple):
    """What a worker must do for a task before a clock height."""

    worker: OwnWorker
    task_id: bytes
    deadline: int


class Slowdown:
    """Decides how long an empty block waits for the node's workers. Mutable: it remembers when each duty began."""

    def __init__(self, own_workers: Sequence[OwnWorker], is_finished: Callable[[bytes, tasks.Task], bool]) -> None:
        self._own_workers = own_workers
        self._is_finished = is_finished
        self._began: dict[_Duty, float] = {}

    def choose_pause(self, state: State, now: float) -> float:
        """Return the seconds that the workers need between two blocks; 0 if none of them works on a duty."""
        duties = [
            _Duty(worker, task_id, deadline)
            for task_id in tasks.list_open(state)
            for worker in self._own_workers
            for deadline in self._list_deadlines(state, task_id, worker)
        ]
        self._began = {duty: self._began.get(duty, now) for duty in duties}
        clock = system.CLOCK.get(state)
        pauses = [
            TIME_AHEAD * (now - began) / (duty.deadline - clock)
            for duty, began in self._began.items()
            if duty.deadline > clock and duty.worker.is_busy()
        ]
        return min(max(pauses, default=0.0), LONGEST_PAUSE)

    def _list_deadlines(self, state: State, task_id: bytes, worker: OwnWorker) -> Iterator[int]:
        task = tasks.require_task(state, task_id)
        if task.solver == worker.account and task.status in (ASSIGNED, TRAINING):
            yield task.deadline

        profile = PROFILES.get(state, profiles.ProfileKey(task_id, worker.account))
        if profile is not None and profile.status in (DRAWN, OPENED):
            yield profile.deadline

        board = proofs.AUDITS.get(state, task_id)
        if board is not None:
            for audit in board.audits:
                if audit.verifier == worker.account and audit.status in OWED:
                    yield audit.deadline
            if worker.role == WHISTLEBLOWER and board.phase == WINDOW and not self._is_finished(task_id, task):
                yield board.window

        for number in disputes.walk(disputes.LINES.get(state, task_id), partial(disputes.LINKS.get, state)):
            dispute = disputes.DISPUTES.get(state, number)
            if dispute is not None and disputes.is_turn_of(dispute, worker.account):
                yield dispute.deadline
