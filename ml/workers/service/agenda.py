"""What a worker's turn starts, and in which order. The failure of one duty never holds up another."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import starmap
from math import inf
from typing import NamedTuple

from solvent.client import NodeUnreachable
from solvent.connection.pacing import due_at
from solvent.ml.training.cancellation import ReplayCancelled, cancelling_if
from solvent.ml.workers.duties import Duty
from solvent.ml.workers.proved_task import TaskEntry
from solvent.ml.workers.service.jobs import Jobs, Work
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets.tasks import Task


class PlannedJob(NamedTuple):
    """The arguments of `Jobs.run`, and the clock height at which the job is due."""

    name: bytes
    work: Work
    deadline: float = inf
    heavy: bool = False


def plan_jobs(
    session: Session,
    tasks: Mapping[bytes, Task],
    list_duties: Callable[[TaskEntry], Iterable[Duty]],
    perform: Callable[[TaskEntry, Duty], bool],
) -> list[PlannedJob]:
    """Return a job for each duty of these tasks. An error ends only its task's list, and becomes a job that fails.

    None starts here, so a restarted worker has reserved room for all that it owes before it considers anything new.
    """
    planned = []
    for entry in starmap(TaskEntry, tasks.items()):
        try:
            for duty in list_duties(entry):
                may_wait = duty.is_heavy and (duty.deadline == inf or session.may_queue(duty.deadline, duty.blocks))
                planned.append(PlannedJob(entry.id + duty.job, partial(perform, entry, duty), duty.deadline, may_wait))
        except NodeUnreachable:
            raise
        except Exception as error:
            planned.append(PlannedJob(entry.id + b"plan", partial(_fail, error)))
    return planned


def start_jobs(jobs: Jobs, planned: Iterable[PlannedJob]) -> bool:
    """Start the jobs, nearest deadline first, and return whether something was already done."""
    for job in sorted(planned, key=lambda job: job.deadline):
        with due_at(job.deadline):
            if jobs.run(job.name, job.work, job.heavy):
                return True
    return False


def _fail(error: Exception) -> bool:
    raise error


def do_first(duties: Iterable[Work]) -> bool:
    """Try duties in order until one does something, and return whether one did. If none did, raise the first error."""
    return _try_each(duties, stops_early=True)


def do_all(duties: Iterable[Work]) -> bool:
    """Try all duties, and return whether any did something. If none did, raise the first error."""
    return _try_each(duties, stops_early=False)


def _try_each(duties: Iterable[Work], stops_early: bool) -> bool:
    is_done = False
    first_error: Exception | None = None
    try:
        for duty in duties:
            try:
                is_done = duty() or is_done
            except (NodeUnreachable, ReplayCancelled):  # these concern all duties
                raise
            except Exception as error:
                first_error = first_error or error
            if is_done and stops_early:
                break
        if first_error is not None and not is_done:
            raise first_error
        return is_done
    finally:
        del first_error  # its traceback holds this frame, and that cycle would keep arrays alive


def do_unless(must_stop: Callable[[], bool], work: Work) -> bool:
    """Replay or train, and stop at the next step once it ``must_stop``. Return whether anything was done."""
    if must_stop():
        return False
    try:
        with cancelling_if(must_stop):
            return work()
    except ReplayCancelled:
        return True  # so that a turn follows at once


class Attempts:
    """Notices that a task id stands for another attempt than in the last turn, or for another task. Mutable."""

    def __init__(self) -> None:
        self._known: dict[bytes, tuple[bytes, int, int]] = {}

    def update(self, tasks: Mapping[bytes, Task]) -> set[bytes]:
        """Note a worker's current tasks, and return those whose cached data it may keep."""
        before = self._known
        self._known = {task_id: (task.submitter, task.attempt, task.pooled) for task_id, task in tasks.items()}
        return {task_id for task_id, attempt in self._known.items() if before.get(task_id, attempt) == attempt}


class Assignments:
    """The tasks that a worker still has to compute for. Mutable; turns write it, and any thread may read."""

    def __init__(self) -> None:
        self._seen_at: dict[bytes, int] = {}
        """Task -> the block whose state last showed it as this worker's."""

    def update(self, task_ids: Iterable[bytes], block: int) -> None:
        """Note the worker's tasks as of a block. An older block takes none away: its node may be catching up."""
        later = {task_id: seen_at for task_id, seen_at in self._seen_at.items() if seen_at > block}
        self._seen_at = dict.fromkeys(task_ids, block) | later

    def is_lost(self, task_id: bytes) -> bool:
        """Return whether the chain has ended this worker's job on a task."""
        return task_id not in self._seen_at
