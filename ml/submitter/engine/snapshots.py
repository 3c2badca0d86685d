"""`Snapshot`, a task's state on chain, and following it until the task ends."""

from __future__ import annotations

import struct
from bisect import bisect_right
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from solvent.caching import CachingClient
from solvent.client import Client
from solvent.errors import BlobFailed, UnknownTask
from solvent.ml.submitter.engine.missing_workers import describe_shortage, find_shortage
from solvent.ml.submitter.engine.retry import Waiting, log, repeat
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.inputs.private_tasks import KeyWatch
from solvent.ml.training.updates import ENDS, find_update_ends
from solvent.runtime.pallets import disputes, profiles, proofs, system, tasks
from solvent.runtime.pallets.profiles import Finding
from solvent.runtime.pallets.proofs import Board
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.speed import speed_in_operations
from solvent.runtime.pallets.tasks.storage import ASSIGNED, EXPIRED, FAILED, LIVE, POOLED, PROFILING, TRAINING

AUDIT_STAGES = {"opened": "replaying", "sealed": "committed", "called": "revealing", "confirmed": "refuted the proof"}
"""Plain words for the statuses of audits that need them."""
FIRST_DIAGNOSIS, DIAGNOSIS_BLOCKS = 32, 64
"""After how many blocks without a solver a `Watcher` looks for the cause, and how often. It reads every worker."""


@dataclass(frozen=True)
class Snapshot:
    """A task's state on chain: its record, latest heartbeat (step and loss), audits, and noise profile."""

    task: Task
    step: int
    loss: float | None
    board: Board | None
    finding: Finding | None = None
    rules: int = system.FIRST_RULES
    """The runtime version that its workers must support."""
    seconds_left: int | None = None
    """Seconds left in the challenge window, or to answer a demand for the model, at the chain's nominal block time."""
    is_demanded: bool = False
    """Whether a demand for the model is open."""
    update_ends: Sequence[int] = ()
    """If gradients are accumulated: the steps of the schedule after which the optimizer has updated, if known."""
    min_speed: float = 0.0
    """The GFLOP/s that its workers must promise, while it waits for a solver."""
    shortage: str = ""
    """The workers that it requires and lacks, if it waits for that reason."""

    def count_updates(self, steps: int) -> int:
        """Return the number of optimizer updates in the task's first ``steps``."""
        first, ends = self.task.spec.first_step, self.update_ends
        return bisect_right(ends, first + steps) - bisect_right(ends, first) if ends else steps

    @property
    def time_left(self) -> str:
        """The `seconds_left`, as text to append to `stage`."""
        return "" if self.seconds_left is None else ", up to {}:{:02} left".format(*divmod(self.seconds_left, 60))

    @property
    def over(self) -> bool:
        """Whether the task has ended, with any status."""
        return self.task.status not in LIVE

    @property
    def steps_done(self) -> int:
        """Steps trained so far, according to the heartbeats."""
        return self.step if self.task.status in (PROFILING, POOLED, ASSIGNED, TRAINING) else self.task.spec.steps

    @property
    def failure(self) -> str:
        """Why the task expired or was unfit for tolerant mode; otherwise empty."""
        if self.task.status == EXPIRED:
            return f"no solver{self._version}, or too few verifiers, could be found in time at its price limit"
        is_unfit = self.task.status == FAILED and self.finding is not None and not self.finding.fit
        return profiles.explain_unfit(self.task, self.finding) if is_unfit and self.finding else ""

    @property
    def _version(self) -> str:
        version = f" with runtime version {self.rules}" if self.rules > system.FIRST_RULES else ""
        return version + (f" that promises {self.min_speed:,g} GFLOP/s" if self.min_speed else "")

    @property
    def stage(self) -> str:
        """The current stage, in a few words."""
        status = self.task.status
        if self.is_demanded:
            return "waiting for the demanded model"
        if self.shortage:
            return f"waiting for {self.shortage}"
        if status in ("proved", "auditing") and self.board is not None:
            live = [audit for audit in self.board.audits if audit.status != "replaced"]
            verdicts = ", ".join(f"audit {AUDIT_STAGES.get(audit.status, audit.status)}" for audit in live)
            if self.board.phase == "window":
                return f"challenge window of {self.board.window - self.board.begun} blocks ({verdicts})"
            if self.board.phase == "hearing":
                return f"challenge hearing ({verdicts})"
            return verdicts or "drawing verifiers"
        if status == "training" and self.step == self.task.spec.steps:
            return "storing its checkpoints"
        if status == "profiling":
            if self.task.deadline:
                return f"waiting for a verifier{self._version} to profile its noise"
            return "profile open to challenges" if self.finding else "a verifier is profiling its noise"
        if status == "pooled":
            return f"waiting for {'another' if self.task.attempt else 'a'} solver{self._version}"
        return status

    def __str__(self) -> str:
        if self.task.status != "training" or self.loss is None:
            return self.stage
        done, total = map(self.count_updates, (self.step, self.task.spec.steps))
        return f"step {done:,} of {total:,}, loss {self.loss:.4f}"


def fetch_update_ends(client: Client, spec: tasks.TaskSpec) -> Sequence[int]:
    """Return a task's `Snapshot.update_ends`; none if each step is an update, or the node lacks its step scalars."""
    with suppress(BlobFailed):
        if ENDS in spec.scalar_names:
            size = 4 * spec.scalar_rows * len(spec.scalar_names)
            if len(table := client.get_blob(spec.scalars_blob, size)) == size:
                return find_update_ends(spec.scalar_names, table)
    return ()


def take_snapshot(client: Client, name: bytes, at: bytes | None = None) -> Snapshot:
    """Read a task at block ``at``, by default the best block. Raises `UnknownTask`."""
    task: Task | None = client.read(tasks.TASKS, name, at)
    if task is None:
        raise UnknownTask(f"the chain has no task 0x{name.hex()}; is this the right node?")
    progress: tasks.Progress | None = client.read(tasks.PROGRESS, name, at)
    board: Board | None = client.read(proofs.AUDITS, name, at)
    verifier = client.read(profiles.LATEST, name, at) if task.spec.mode == tasks.TOLERANT else None
    found = client.read(profiles.FINDINGS, profiles.ProfileKey(name, verifier), at) if verifier else None
    rules = client.read(tasks.NEEDS, name, at) or system.FIRST_RULES
    deadline = board.window if board is not None and board.phase == "window" and task.status in LIVE else None
    last = disputes.DemandKey(name, tasks.segment_count(task.spec))
    demand: disputes.Demand | None = client.read(disputes.DEMANDS, last, at) if task.status == "disputed" else None
    is_demanded = demand is not None and demand.open and demand.attempt == task.attempt
    if demand is not None and is_demanded:
        deadline = None if demand.answered else demand.deadline
    left = None
    if deadline is not None:
        blocks = max(0, deadline - client.read(system.CLOCK, at=at))
        left = blocks * client.read(system.PARAMETERS).block.slot_milliseconds // 1000
    loss = struct.unpack("<f", struct.pack("<I", progress.loss_bits))[0] if progress else None
    options = client.read(tasks.OPTIONS, name, at) if task.status == POOLED and rules >= tasks.OPTIONS_SINCE else None
    speed = speed_in_operations(options.minimum_speed, client.read(system.PARAMETERS).block) / 1e9 if options else 0.0
    step = progress.step if progress else 0
    shortage = ""
    if board is not None and board.phase == "searching" and task.status in LIVE:
        wait: proofs.Shortage | None = client.read(proofs.SHORTAGES, name, at)
        if wait is not None and wait.is_waiting and wait.attempt == task.attempt:
            shortage = describe_shortage(wait.stake, wait.wanted)
    return Snapshot(task, step, loss, board, found, rules, left, is_demanded, min_speed=speed, shortage=shortage)


def look(client: Client, name: bytes) -> Snapshot | None:
    """Return a snapshot, or None while the task has ended only in an unfinalized block. Raises `UnknownTask`."""
    snapshot = take_snapshot(client, name)
    if not snapshot.over:
        return snapshot
    task: Task | None = client.read(tasks.TASKS, name, final := client.finalized_hash())
    return take_snapshot(client, name, final) if task is not None and task.status not in LIVE else None


class Watcher:
    """Looks at tasks again and again, with two calls per look for all of them together. Mutable."""

    def __init__(self, client: Client) -> None:
        self._reader = CachingClient(client) if type(client) is Client else client
        self._diagnoses: dict[bytes, tuple[int, str]] = {}
        """Task -> the block of the last search for what it lacks, and the result."""

    def look(self, names: Sequence[bytes]) -> dict[bytes, Snapshot | None]:
        """Return `look` of each task."""
        if isinstance(self._reader, CachingClient):
            self._reader.refresh()
            self._reader.prefetch(tasks.TASKS, names)
        return {name: self._diagnose(name, look(self._reader, name)) for name in names}

    def _diagnose(self, name: bytes, snapshot: Snapshot | None) -> Snapshot | None:
        """Add why a task gets no solver. The chain does not record that."""
        if snapshot is None or snapshot.task.status != POOLED:
            self._diagnoses.pop(name, None)
            return snapshot
        number = self._reader.read(system.NUMBER)
        if number < snapshot.task.pooled + FIRST_DIAGNOSIS:
            return snapshot
        if name not in self._diagnoses or number >= self._diagnoses[name][0] + DIAGNOSIS_BLOCKS:
            self._diagnoses[name] = number, find_shortage(self._reader, name, snapshot.task)
        return replace(snapshot, shortage=self._diagnoses[name][1])


def follow(
    client: Client, name: bytes, timeout: float | None = None, keys: KeyWatch | None = None,
    secure: Callable[[bytes], Iterable[Waiting]] = lambda _: (),
) -> Iterator[Snapshot]:  # fmt: skip
    """Yield a snapshot on each change, until the task ends or ``timeout`` seconds have passed. ``secure`` is
    `Delivery.look`; its notices are logged."""
    last, watcher = None, Watcher(client)

    def step() -> Generator[Snapshot | Waiting, None, bool]:
        nonlocal last
        if keys is not None:
            keys.look()
        yield from secure(name)
        if (snapshot := watcher.look([name])[name]) is not None and snapshot != last:
            last = snapshot
            yield snapshot
        return snapshot is not None and snapshot.over

    for event in repeat(client, step, timeout):
        if isinstance(event, Waiting):
            log(event)
        else:
            yield event


def find_tasks(client: Client, submitter: bytes | None = None, status: str | None = None) -> list[tuple[bytes, Task]]:
    """List the tasks on chain with their ids, newest first, optionally filtered. Raises `InvalidRequest`."""
    if status is not None and status not in list(tasks.TaskStatus):
        raise InvalidRequest(f"`status` is {status!r}; it must be one of {', '.join(tasks.TaskStatus)}")
    found = [
        (name, task)
        for name, task in client.items(tasks.TASKS)
        if submitter in (None, task.submitter) and status in (None, task.status)
    ]
    return sorted(found, key=lambda one: (-one[1].pooled, one[0]))
