"""Resting tasks: those that have waited a week for verifiers, lock no stake any more, and ask nothing of the worker.

Such a task may never end, and only a fee depends on it. So it has no reservation and no duties, its files give way to
new tasks, and a worker that finishes does not wait for it. If its proof is contested, it *wakes* as soon as there is
room, and the worker recovers what was deleted. Waking never exceeds the limits, which would endanger jobs with stakes.

Only the disk of a task whose solver could not recover its checkpoints stays reserved (`list_irreplaceable`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial

from solvent.ml.dispute.costs import compute_overhead
from solvent.ml.workers.admission.audit_room import bound_states
from solvent.ml.workers.duties import URGENT, Duty
from solvent.ml.workers.inputs.task_inputs import measure_task, reserve_task
from solvent.ml.workers.outage.obligations import is_resting
from solvent.ml.workers.proved_task import TaskEntry
from solvent.ml.workers.service.agenda import PlannedJob, plan_jobs
from solvent.ml.workers.service.session import Session, read_audit
from solvent.runtime.pallets import groups, proofs, system, tasks, workers
from solvent.runtime.pallets.proofs.overdue import UNAUDITED_DAYS
from solvent.runtime.parameters import day_blocks


def list_unstaked(session: Session, role: str) -> tuple[bytes, ...]:
    """Return the open tasks that no longer lock this worker's stake."""
    return session.chain.read(proofs.UNSTAKED, (session.account, role)) or ()


def list_resting(session: Session, role: str) -> set[bytes]:
    """Return those of them that nobody contests."""
    unstaked = list_unstaked(session, role)
    session.prefetch(tasks.TASKS, unstaked)
    session.prefetch(proofs.AUDITS, unstaked)
    return {task_id for task_id in unstaked if is_resting(session.chain.read, session.account, role, task_id)}


def list_irreplaceable(session: Session, role: str) -> dict[bytes, int]:
    """Return the unstaked tasks that can settle only with files that cannot be recomputed, with their bytes of disk.

    That is a task's whole footprint, so that such tasks cannot keep each other from waking. A private task counts only
    until `_is_overdue`. A verifier fetches its states again.
    """
    if role != workers.SOLVER:
        return {}
    read = session.chain.read
    unstaked = list_unstaked(session, role)
    session.prefetch(tasks.TASKS, unstaked)
    tolerant = [
        task_id for task_id in unstaked if (task := read(tasks.TASKS, task_id)) and task.spec.mode == tasks.TOLERANT
    ]
    for descriptor in (tasks.FOOTPRINTS, groups.READERS, proofs.SEARCH_RECORDS):
        session.prefetch(descriptor, tolerant)
    disk_by_task = {}
    for task_id in tolerant:
        if _is_overdue(session, task_id):
            continue
        footprint: tasks.Footprint | None = read(tasks.FOOTPRINTS, task_id)
        if footprint is not None and (session.folder / task_id.hex()).exists():
            disk_by_task[task_id] = footprint.of(role).disk
    return disk_by_task


def _is_overdue(session: Session, task_id: bytes) -> bool:
    """Return whether a task is private, and has paid its solver `UNAUDITED_DAYS` ago or more.

    Its submitter chooses the verifiers, and could hold the solver's disk for ever. A public task needs no such limit,
    since any verifier can end it, and its solver's pay depends on the files.
    """
    read = session.chain.read
    search: proofs.Search | None = read(proofs.SEARCH_RECORDS, task_id)
    if search is None or read(groups.READERS, task_id) is None:
        return False
    kept_blocks = UNAUDITED_DAYS * day_blocks(read(system.PARAMETERS))
    return session.wake_timer.has_reached(session.chain, search.unstaked + kept_blocks)


def plan_or_wake(
    session: Session,
    role: str,
    own_tasks: Mapping[bytes, tasks.Task],
    list_duties: Callable[[TaskEntry], Iterable[Duty]],
    perform: Callable[[TaskEntry, Duty], bool],
) -> list[PlannedJob]:
    """Return the jobs of `plan_jobs`, but for a task that has rested only the one that wakes it."""
    rested = set(list_unstaked(session, role)) - session.reservations.held
    awake = {task_id: task for task_id, task in own_tasks.items() if task_id not in rested}
    waking = [
        PlannedJob(task_id, partial(wake, session, role, TaskEntry(task_id, task)), URGENT)
        for task_id, task in own_tasks.items()
        if task_id in rested
    ]
    return [*plan_jobs(session, awake, list_duties, perform), *waking]


def wake(session: Session, role: str, entry: TaskEntry) -> bool:
    """Reserve all that a task needs, within the limits, or nothing. Raises `NoRoom`.

    It is a job of its own, since it checks the task's programs, and may fail for days. It makes a single reservation,
    since a turn that finds the task held reserves whatever is missing, even beyond the limits.
    """
    trains = role == workers.SOLVER
    task_inputs, need = measure_task(session, entry.id, entry.spec, trains)
    states = 0
    if not trains:
        audit = read_audit(session, entry.id)
        states = bound_states(session, task_inputs, len(audit.required) if audit else 0)
    need = replace(need, disk=need.disk + states, states=states, overhead=compute_overhead(task_inputs.workloads))
    reserve_task(session, task_inputs, need, is_taken=False)
    return True
