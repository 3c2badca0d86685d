"""`Declines`: how many solvers have declined a task, whether another could take it, and what to check.

The chain does not record why a solver declined, so nothing here names a cause.
"""

from __future__ import annotations

from dataclasses import dataclass

from solvent.client import Client
from solvent.ml.submitter.matching.worker_snapshot import build_state, take_worker_snapshot
from solvent.runtime.pallets import groups, system, tasks, workers
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.eligibility import Eligibility, Job, Reason
from solvent.runtime.pallets.tasks.required_version import needs_slashable_solver
from solvent.runtime.pallets.tasks.storage import ASSIGNED, EXPIRED, POOLED
from solvent.runtime.pallets.workers.consent import CONSENT_SINCE
from solvent.runtime.state import State

WHAT_TO_CHECK = (
    "The chain does not record why; each solver's log does. Check that solvers can fetch the task's data: the "
    "submitter's node must keep running, and if neither that node nor a solver's can be dialled (`solvent node "
    "check`), they need a common peer that relays. Solvers also decline for lack of memory, disk or funds."
)


@dataclass(frozen=True)
class Declines:
    """The solvers that were drawn for a task and did not take it."""

    count: int
    is_private: bool
    """Nobody is fined for ignoring a private task, so its record does not tell that from declining."""
    others: int | None = None
    """How many other solvers could take the task, now or once they are free; None if they were not counted."""
    may_return: bool = False
    """Whether a solver that was absent or lacked the data will be drawn again."""

    def __str__(self) -> str:
        solvers = "1 solver" if self.count == 1 else f"{self.count} solvers"
        declined = f"{solvers} declined or did not answer" if self.is_private else f"{solvers} declined"
        if self.others is None:
            return declined
        return f"{declined}; {self.others or 'no'} {'others' if self.others > 1 else 'other'} could take it"

    def advise(self, task_id: bytes) -> str:
        """Return what has happened, and what the submitter can do."""
        task = f"0x{task_id.hex()}"
        advice = f"Task {task[:10]}: {self}. {WHAT_TO_CHECK}"
        if self.others != 0:
            return advice
        if self.may_return:
            return f"{advice} Solvers that lacked the data or were absent are asked again until the task expires."
        return (
            f"{advice} They are not asked again, so the task waits for a new one until it expires. To try the same "
            f"ones again, run `solvent task cancel {task}`, which costs the listing fee, and submit it again."
        )


def read_declines(client: Client, task_id: bytes, task: Task, at: bytes | None = None) -> Declines | None:
    """Return the declines of a task that no solver has accepted; None if there are none."""
    if task.status not in (POOLED, ASSIGNED, EXPIRED):
        return None
    passed = set(client.read(tasks.PASSED, task_id, at) or ()) - set(task.reviewers)
    solvers = passed.union(task.excluded) - set(task.reviewers)  # without the verifiers of its profile
    if not solvers:
        return None
    is_private = client.read(groups.READERS, task_id, at) is not None
    if is_private:
        ended_attempts = task.attempt - 1 if task.solver else task.attempt
        count = len(solvers) - ended_attempts
    else:  # any other way to lose a task has a fine
        count = len(solvers - {slash.account for slash in task.slashes})
    return Declines(count, is_private, may_return=not passed.issubset(task.excluded)) if count > 0 else None


def count_other_solvers(client: Client, task_id: bytes, task: Task) -> int:
    """Return how many new solvers could be drawn for a task, now or once they are free. It reads every worker."""
    state = build_state(client, take_worker_snapshot(client))
    barred = (task.submitter, *task.excluded, *task.reviewers, *(tasks.PASSED.get(state, task_id) or ()))
    eligibility = Eligibility(state, _build_job(state, task_id, task), system.NUMBER.get(state), barred)
    no_obstacles = {None, Reason.BUSY, Reason.CHANGED}
    roster = workers.roster(state, workers.SOLVER)
    solvers = [workers.require_worker(state, account, workers.SOLVER) for account in roster]
    return sum(eligibility.find_reason(solver) in no_obstacles for solver in solvers)


def _build_job(state: State, task_id: bytes, task: Task) -> Job:
    """Return what a task's draw requires of a solver."""
    reservation = tasks.reservation_of(state, task, workers.SOLVER)
    version = tasks.required_version_of(state, task_id)
    return Job(
        role=workers.SOLVER,
        submitter=task.submitter,
        price_limit=task.spec.price_limit,
        stake=reservation.stake,
        least=reservation.total,
        size=task.estimate.gas,
        rules=max(version, CONSENT_SINCE) if needs_slashable_solver(state, task_id) else version,
        footprint=tasks.FOOTPRINTS.get(state, task_id),
        options=tasks.options_of(state, task_id),
        allowlist=_read_allowlist(state, task_id),
        leaves_half=False,
    )


def _read_allowlist(state: State, task_id: bytes) -> set[bytes] | None:
    """Return the readers of a private task that have not left its group; None for a public task."""
    readers = groups.READERS.get(state, task_id)
    if readers is None:
        return None
    accounts = {key.account for key in readers.keys}
    if not readers.group:
        return accounts
    group = groups.GROUPS.get(state, readers.group)
    return accounts.intersection(group.members if group else ())
