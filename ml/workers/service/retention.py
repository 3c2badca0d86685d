"""Retention: a worker deletes a task's files once nobody can demand them.

States can be demanded and segments disputed only while a proof is at stake, whatever kind of task it is. That ends for
good when a *finalized* block shows the task as over: on another fork than the best one, a challenge may still have come
in time. A task that the node does not know may be one of another chain, so its files stay.

What is left then only saves transfers, and is kept for `KEPT_SECONDS`: the solver's final state, from which it starts a
task that continues this one, and the downloads that another task may use. The node has its own copy of the final state.
These files go early once a later part of the same run has settled here, or a run would leave them for each part.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, Protocol

from solvent.client import Client, ClientError
from solvent.ml.training.checkpoints.store import checkpoint_name
from solvent.ml.workers.resources.limits import BLOBS, Reservations
from solvent.ml.workers.resources.task_folders import (
    close_task_folder,
    delete_task_folder,
    list_task_folders,
    read_downloads,
    read_end_time,
)
from solvent.ml.workers.service.jobs import Jobs, ThreadedJobs
from solvent.ml.workers.service.wakeups import WakeTimer
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.reads.caching import CachingClient
from solvent.runtime.pallets import disputes, proofs, tasks, workers
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.storage import LIVE, OVER, SETTLED

KEPT_SECONDS = 24 * 3600.0
"""How long a final state and reusable downloads are kept after a task's other files were deleted."""
SWEEP_SECONDS = 600.0
"""The time between two sweeps, unless a task ends."""
RETRY_SECONDS = 5.0
"""The time until the next sweep while an ended task waits for finality, or for one of its jobs."""
LAST_SWEEP_SECONDS = 10.0
"""The longest that a stopping worker sweeps."""
MOST_ANCESTORS = 64
"""How many of a task's ancestors are searched for one with files. Anybody can submit a longer lineage."""
JOB = b"sweep"

Read = Callable[[Any, Any], Any]
"""read(storage map, key) returns that entry after one block."""


class Chain(Protocol):
    """What retention needs of a worker's connection."""

    def finalized_hash(self) -> bytes: ...
    def read(self, descriptor: Any, key: Any = ..., at: bytes | None = ...) -> Any: ...


class Session(Protocol):
    """What retention needs of `solvent.ml.workers.service.session.Session`, whose module imports this one."""

    @property
    def chain(self) -> Chain: ...
    @property
    def account(self) -> bytes: ...
    @property
    def folder(self) -> Path: ...
    @property
    def log(self) -> EventLog: ...
    @property
    def jobs(self) -> Jobs: ...
    @property
    def reservations(self) -> Reservations: ...
    @property
    def wake_timer(self) -> WakeTimer: ...
    @property
    def stopped(self) -> Callable[[], bool]: ...


def find_ended(read_finalized: Read, account: bytes, task_id: bytes) -> Task | None:
    """Return a task if it is over in the finalized state, and nothing of it is pending for ``account``."""
    task: Task | None = read_finalized(tasks.TASKS, task_id)
    if task is None or task.status not in OVER:
        return None
    # A dispute that began under runtime version 5 can outlast its task.
    if read_finalized(disputes.LINES, task_id) or read_finalized(workers.LOCKS, (account, task_id)):
        return None
    return task


def close_ended(folder: Path, account: bytes, task: Task) -> int:
    """Delete the files of an ended task, except the final state if ``account`` trained it. Return the bytes freed."""
    is_own_result = task.status == SETTLED and task.solver == account
    final_state = checkpoint_name(task.spec.first_step + task.spec.steps, task.final_root)
    return close_task_folder(folder, [final_state] if is_own_result else [])


def list_superseded(read: Read, task_id: bytes, has_folder: Callable[[bytes], bool]) -> set[bytes]:
    """Return a task's nearest ancestors of which this worker has files. Others may have worked on those between."""
    superseded = set()
    lineage = [task_id]
    for heir_id in islice(lineage, MOST_ANCESTORS):  # the list grows as bases are found
        heir: Task | None = read(tasks.TASKS, heir_id)
        if heir is None:
            continue
        bases = {heir.spec.base, *(origin.base for origin in read(proofs.ORIGINS, heir_id) or ())}
        for base_id in sorted(bases - {b"", *lineage}):
            if has_folder(base_id):
                superseded.add(base_id)
            else:
                lineage.append(base_id)
    return superseded


def awaits_finality(chain: Chain, account: bytes, task_id: bytes) -> bool:
    """Return whether a task that ``account`` has left on the best chain could still return to it on another fork."""
    read_finalized = _reading_at(chain, chain.finalized_hash())
    if not _has_status(read_finalized, task_id, LIVE):
        return False
    is_locked = read_finalized(workers.LOCKS, (account, task_id)) is not None
    return is_locked or _has_status(_reading_at(chain, None), task_id, OVER)


def _has_status(read: Read, task_id: bytes, statuses: Collection[str]) -> bool:
    task: Task | None = read(tasks.TASKS, task_id)
    return task is not None and task.status in statuses


def _reading_at(chain: Chain, block: bytes | None) -> Read:
    """Return a reader that bypasses the client's cache, which would fetch the same entries again at every block."""
    if isinstance(chain, CachingClient):
        return partial(Client.read, chain, at=block)
    return partial(chain.read, at=block)


class Sweeper:
    """Deletes a worker's files that are no longer needed, in a job of its own. Mutable."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._held: set[bytes] = set()
        """The tasks that the worker has had since the last sweep began."""
        self._superseded: set[bytes] = set()
        """The tasks with files from which a settled one descends. A restart leaves them to `KEPT_SECONDS`."""
        self._due = -math.inf
        self._complaint = ""

    def turn(self) -> None:
        """Begin a sweep if one is due, or if a task has left the worker. Call it after the worker's turn."""
        session = self._session
        held = set(session.reservations.held)
        self._held.update(held)
        seconds_left = self._due - time.monotonic()
        if seconds_left <= 0 or self._held != held:
            session.jobs.run(JOB, partial(self._sweep_and_schedule, held))
        else:
            session.wake_timer.within(seconds_left)

    def finish(self) -> None:
        """Sweep once more as the worker stops, since a task may have ended after its last turn."""
        deadline = time.monotonic() + LAST_SWEEP_SECONDS
        with suppress(ClientError):
            self._sweep((), lambda: time.monotonic() > deadline)

    def _sweep_and_schedule(self, held: Collection[bytes]) -> bool:
        self._held = set(held)
        self._due = time.monotonic() + SWEEP_SECONDS
        try:
            is_complete = self._sweep(held, self._session.stopped)
        except ClientError:  # the worker's turns report the node's trouble
            is_complete = False
        if not is_complete:
            self._due = time.monotonic() + RETRY_SECONDS
            self._session.wake_timer.within(RETRY_SECONDS)
        return False

    def _sweep(self, held: Collection[bytes], stopped: Callable[[], bool]) -> bool:
        """Delete what is due of all tasks but the ``held`` ones. Return False if more will be due soon."""
        is_complete = True
        for folder in list_task_folders(self._session.folder):
            if stopped():
                return False
            if bytes.fromhex(folder.name) in held:
                continue
            try:
                if not self._sweep_folder(folder):
                    is_complete = False
            except OSError as error:
                self._complain(folder, error)
        for task_id in self._superseded.difference(held):
            self._delete_superseded(task_id)
        self._delete_stray_downloads()
        return is_complete

    def _delete_stray_downloads(self) -> None:
        """Delete the old downloads that no task's folder lists, since no task's end would delete them."""
        cache = self._session.folder / BLOBS
        written_before = time.time() - KEPT_SECONDS
        with suppress(OSError):  # a job may be making room meanwhile; the next sweep tries again
            old_files = [path for path in cache.glob("[0-9a-f]" * 64) if path.stat().st_mtime < written_before]
            freed = self._session.reservations.delete_unused(None, [bytes.fromhex(path.name) for path in old_files])
            if freed:
                self._session.log.event("downloads_deleted", freed=freed)

    def _delete_superseded(self, task_id: bytes) -> None:
        """Delete a superseded task's folder once it is closed: a part may settle before the one that it continues."""
        folder = self._session.folder / task_id.hex()
        try:
            if read_end_time(folder) is not None:
                self._delete(folder, delete_task_folder)
        except OSError as error:
            self._complain(folder, error)
        if not self._has_folder(task_id):
            self._superseded.discard(task_id)

    def _has_folder(self, task_id: bytes) -> bool:
        return (self._session.folder / task_id.hex()).is_dir()

    def _sweep_folder(self, folder: Path) -> bool:
        """Delete what is due of one task. Return False if more will be due soon."""
        session = self._session
        task_id = bytes.fromhex(folder.name)
        ended_at = read_end_time(folder)
        if ended_at is not None:
            if time.time() >= ended_at + KEPT_SECONDS:
                self._delete(folder, delete_task_folder)
            return True
        read_finalized = _reading_at(session.chain, session.chain.finalized_hash())
        task = find_ended(read_finalized, session.account, task_id)
        if task is None:
            return not _has_status(_reading_at(session.chain, None), task_id, OVER)
        # Such as the upload of a checkpoint that the submitter has asked for just before the end.
        if isinstance(session.jobs, ThreadedJobs) and session.jobs.has_job(task_id):
            return False
        if task.status == SETTLED:
            self._superseded |= list_superseded(read_finalized, task_id, self._has_folder)
        self._delete(folder, partial(close_ended, account=session.account, task=task))
        return True

    def _delete(self, folder: Path, delete: Callable[[Path], int]) -> None:
        """Apply ``delete`` to a task's folder, and delete the downloads that this leaves unused."""
        downloads = read_downloads(folder)
        freed = delete(folder)
        if downloads is not None:
            roots = (*downloads.reusable, *downloads.single_use)
            freed += self._session.reservations.delete_unused(bytes.fromhex(folder.name), roots)
        if freed:
            self._session.log.event("files_deleted", task=folder.name, freed=freed)

    def _complain(self, folder: Path, error: OSError) -> None:
        """Log a failure, unless the last one had the same reason."""
        if str(error.strerror) != self._complaint:
            self._session.log.warn("files_not_deleted", task=folder.name, error=str(error))
        self._complaint = str(error.strerror)
