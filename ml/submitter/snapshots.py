"""Following a task on chain: what it looks like at one moment, and every change until it is over."""

from __future__ import annotations

import struct
import time
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain

from solvent.client import Client
from solvent.errors import UnknownTask
from solvent.ml.submitter.errors import WrongRequest
from solvent.ml.submitter.leavers import KeyWatch
from solvent.runtime.pallets import profiles, proofs, system, tasks
from solvent.runtime.pallets.profiles import Finding
from solvent.runtime.pallets.proofs import Board
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.storage import ASSIGNED, EXPIRED, FAILED, LIVE, POOLED, PROFILING, TRAINING

POLL_SECONDS = 0.2


@dataclass(frozen=True)
class Snapshot:
    """A task as the chain has it: its record, the latest heartbeat, its audits, and what its profile found."""

    task: Task
    step: int
    loss: float | None
    board: Board | None
    finding: Finding | None = None
    rules: int = system.FIRST_RULES
    """The version of the rules that its workers must know."""

    @property
    def over(self) -> bool:
        return self.task.status not in LIVE

    @property
    def steps_done(self) -> int:
        """As heartbeats tell of them. Past training it is all, since they end before."""
        return self.step if self.task.status in (PROFILING, POOLED, ASSIGNED, TRAINING) else self.task.spec.steps

    @property
    def failure(self) -> str:
        """Why nobody took a task, or what to do about one that was unfit to be trained; else empty."""
        if self.task.status == EXPIRED:
            return f"no solver{self._who('who')}, or too few verifiers, could be found in time at its price limit"
        is_unfit = self.task.status == FAILED and self.finding is not None and not self.finding.fit
        return profiles.explain_unfit(self.task, self.finding) if is_unfit and self.finding else ""

    def _who(self, link: str) -> str:
        """What tells the workers that may be drawn from the others, if anything does."""
        return f" {link} knows version {self.rules} of the rules" if self.rules > system.FIRST_RULES else ""

    @property
    def stage(self) -> str:
        """What is going on, in a few words."""
        status = self.task.status
        if status in ("proved", "auditing") and self.board is not None:
            live = [audit for audit in self.board.audits if audit.status != "replaced"]
            verdicts = ", ".join(f"audit {audit.status}" for audit in live)
            if self.board.phase == "window":
                return f"challenge window of {self.board.window - self.board.begun} blocks ({verdicts})"
            if self.board.phase == "hearing":
                return f"challenge hearing ({verdicts})"
            return verdicts or "drawing verifiers"
        if status == "training" and self.step == self.task.spec.steps:
            return "storing its states, which are the proof"
        if status == "profiling":
            if self.task.deadline:
                return f"waiting for a verifier that measures its noise{self._who('and')}"
            return "profile open to challenges" if self.finding else "a verifier measures its noise"
        if status == "pooled":
            return f"waiting for {'another' if self.task.attempt else 'a'} solver{self._who('who')}"
        return status

    def __str__(self) -> str:
        if self.task.status != "training" or self.loss is None:
            return self.stage
        return f"step {self.step:,} of {self.task.spec.steps:,}, loss {self.loss:.4f}"


def take_snapshot(client: Client, name: bytes, at: bytes | None = None) -> Snapshot:
    """Read a task after block ``at``, the best one without. Raises `UnknownTask`."""
    task: Task | None = client.read(tasks.TASKS, name, at)
    if task is None:
        raise UnknownTask(f"the chain has no task 0x{name.hex()}; is this the right node?")
    progress: tasks.Progress | None = client.read(tasks.PROGRESS, name, at)
    board: Board | None = client.read(proofs.AUDITS, name, at)
    verifier = client.read(profiles.LATEST, name, at) if task.spec.mode == tasks.TOLERANT else None
    found = client.read(profiles.FINDINGS, profiles.ProfileKey(name, verifier), at) if verifier else None
    rules = client.read(tasks.NEEDS, name, at) or system.FIRST_RULES
    if progress is None:
        return Snapshot(task, 0, None, board, found, rules)
    (loss,) = struct.unpack("<f", struct.pack("<I", progress.loss_bits))
    return Snapshot(task, progress.step, loss, board, found, rules)


def follow(
    client: Client, name: bytes, timeout: float | None = None, keys: KeyWatch | None = None
) -> Iterator[Snapshot]:
    """Snapshots whenever something changed, until the task is over or the time is up; ``keys`` looks meanwhile.

    A task is over when a finalized block says so; what the best block says may be taken back by another fork.
    """
    deadline = None if timeout is None else time.monotonic() + timeout
    last: Snapshot | None = None
    while deadline is None or time.monotonic() < deadline:
        if keys is not None:
            keys.look()
        snapshot = take_snapshot(client, name)
        if snapshot != last and not snapshot.over:
            last = snapshot
            yield snapshot
        if snapshot.over and _is_over(client, name):
            yield take_snapshot(client, name, client.finalized_hash())
            return
        time.sleep(POLL_SECONDS)


def _is_over(client: Client, name: bytes) -> bool:
    """Whether a finalized block ends the task; one that submitted it may not be final yet either."""
    task: Task | None = client.read(tasks.TASKS, name, client.finalized_hash())
    return task is not None and task.status not in LIVE


def follow_to_end(client: Client, name: bytes, timeout: float | None = None, keys: KeyWatch | None = None) -> Snapshot:
    """The last snapshot of a task, when it is over or the time is up. Raises `UnknownTask`."""
    return deque(chain((take_snapshot(client, name),), follow(client, name, timeout, keys)), maxlen=1).pop()


def find_tasks(client: Client, submitter: bytes | None = None, status: str | None = None) -> list[tuple[bytes, Task]]:
    """The tasks that the chain knows, with their ids: all, or one account's, or those with one status. First comes the
    one that was put on the market last. Raises `WrongRequest`."""
    if status is not None and status not in list(tasks.TaskStatus):
        raise WrongRequest(f"`status` is {status!r}; it is one of {', '.join(tasks.TaskStatus)}")
    found = [
        (name, task)
        for name, task in client.items(tasks.TASKS)
        if submitter in (None, task.submitter) and status in (None, task.status)
    ]
    return sorted(found, key=lambda one: (-one[1].pooled, one[0]))
