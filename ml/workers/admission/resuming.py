"""Reserving room for a job's disputes, and again for a job that an earlier process accepted."""

from __future__ import annotations

from contextlib import suppress

from solvent.ml.dispute.costs import compute_overhead
from solvent.ml.workers.admission.dispute_limits import require_time
from solvent.ml.workers.inputs.task_inputs import TaskInputs, admit_task
from solvent.ml.workers.resources.compute import NoGpuMemory
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets.tasks import TaskSpec


def reserve_disputes(session: Session, task_inputs: TaskInputs) -> None:
    """Reserve the memory that a task's disputes may take. Raises `NoRoom`, or `TooSlow` as `require_time` does."""
    require_time(session, task_inputs)
    session.reservations.reserve_overhead(task_inputs.task, compute_overhead(task_inputs.workloads))


def readmit(session: Session, task_id: bytes, spec: TaskSpec, trains: bool) -> TaskInputs:
    """Reserve what accepting a job did, even beyond the worker's limits. As in `admit_task`, nothing is downloaded."""
    task_inputs = admit_task(session, task_id, spec, trains, is_taken=True)
    session.reservations.reserve_overhead(task_id, compute_overhead(task_inputs.workloads), is_taken=True)
    with suppress(NoGpuMemory):  # the task falls back to the CPU if it must
        task_inputs.reserve()
    return task_inputs
