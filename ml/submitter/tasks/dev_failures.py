"""Stopping a script whose development chain's own workers have failed.

On a network, a task whose worker fails gets another. Here none will come, so the script would wait for hours.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable
from contextlib import suppress

from solvent.client import Client
from solvent.development import OwnWorker, advise_restart, list_own_workers
from solvent.errors import DevChainFailed
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.runtime.pallets import proofs, tasks, workers
from solvent.runtime.pallets.proofs.storage import REPLACED, SEARCHING
from solvent.runtime.pallets.tasks.storage import ASSIGNED, LIVE, POOLED, PROFILING, TRAINING

CHECK_SECONDS = 3.0
"""Between two looks at the workers."""


class WorkerWatch:
    """Notices when the node's own workers will not finish a task. Mutable.

    :param cancel: cancels a task that nobody is left to take, and returns whether it did.
    """

    def __init__(self, client: Client, cancel: Callable[[bytes], bool] = lambda task_id: False) -> None:
        self._client = client
        self._cancel = cancel
        self._due = time.monotonic() + CHECK_SECONDS
        self._unexplained: set[bytes] = set()

    def check(self, task_ids: Iterable[bytes]) -> None:
        """Raise `DevChainFailed` if one of these tasks waits in vain. It asks the node only now and then."""
        if time.monotonic() < self._due:
            return
        own_workers = list_own_workers(self._client)
        if not own_workers:
            self._due = math.inf
            return
        self._due = time.monotonic() + CHECK_SECONDS
        for task_id in task_ids:
            task: tasks.Task | None = self._client.read(tasks.TASKS, task_id)
            if task is not None and task.status in LIVE:
                require_running(self._client, own_workers)
                for worker in own_workers:
                    self._check_job(worker, task_id, task)

    def _check_job(self, worker: OwnWorker, task_id: bytes, task: tasks.Task) -> None:
        client = self._client
        subject = f"the development chain's {worker.role}"
        name = f"0x{task_id.hex()}"
        reason = worker.failed_tasks.get(task_id)
        if task.status == TRAINING and not worker.failure and not reason:
            return  # as for most of a task's life, so the node is spared the reads below
        if client.read(workers.LOCKS, (worker.account, task_id)) is not None:
            if worker.failure:
                raise _build_failure(client, worker)
            is_asked_again = task.status == ASSIGNED and worker.account in (client.read(tasks.PASSED, task_id) or ())
            if reason and is_asked_again:
                self._due = 0.0  # it will give up again, and the task can be cancelled only until the next draw
            elif reason:
                raise DevChainFailed(f"{subject} keeps failing at task {name}: {reason}. Mend that, and resume")
            return
        if not _has_dropped(client, worker, task_id, task) or not is_only_worker_of_role(client, worker):
            return
        if not reason and task_id not in self._unexplained:
            self._unexplained.add(task_id)  # the worker's status follows its call by a moment
            return
        reason = reason or "it declined, missed a deadline or lost a dispute"
        raise DevChainFailed(f"{subject} has given up task {name}: {reason}. {self._abandon(task_id, task)}")

    def _abandon(self, task_id: bytes, task: tasks.Task) -> str:
        """Cancel a task if possible. Return what the user does next."""
        if task.status not in (POOLED, PROFILING):
            return "It is trained. To have it audited, resume with another: `solvent worker verifier --from //Bob`"
        with suppress(BudgetExceeded):
            if self._cancel(task_id):
                return "It is cancelled, and refunded except for its fees. Mend the cause, and submit it again"
        return f"Recover its escrow with `solvent task cancel 0x{task_id.hex()}`"


def _has_dropped(client: Client, worker: OwnWorker, task_id: bytes, task: tasks.Task) -> bool:
    """Return whether a task waits for a worker of this role, and this one has given it up."""
    if task.status == POOLED:
        return worker.account in (*task.excluded, *(client.read(tasks.PASSED, task_id) or ()))
    if task.status == PROFILING:
        return bool(task.deadline) and worker.account in (*task.excluded, *task.reviewers)
    board: proofs.Board | None = client.read(proofs.AUDITS, task_id)
    if board is None or board.attempt != task.attempt or board.phase != SEARCHING:
        return False
    return any(audit.verifier == worker.account and audit.status == REPLACED for audit in board.audits)


def require_running(client: Client, own_workers: Iterable[OwnWorker]) -> None:
    """Raise `DevChainFailed` if a worker has failed that no other replaces."""
    for worker in own_workers:
        if worker.failure and is_only_worker_of_role(client, worker):
            raise _build_failure(client, worker)


def _build_failure(client: Client, worker: OwnWorker) -> DevChainFailed:
    return DevChainFailed(f"the development chain's {worker.role} {worker.failure}. {advise_restart(client.url)}")


def is_only_worker_of_role(client: Client, worker: OwnWorker) -> bool:
    """Return whether the user has started no other worker of this role."""
    return not any(
        other.role == worker.role and other.account != worker.account and other.bond and other.capacity
        for _, other in client.items(workers.WORKERS)
    )
