"""The disk space for the checkpoints that an auditor keeps of a task, beyond the task's footprint."""

from __future__ import annotations

from dataclasses import replace

from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.service.session import Session, read_options
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks.footprints import FILE_HEADER
from solvent.runtime.pallets.tasks.pricing import count_audited


def measure_states(session: Session, task_inputs: TaskInputs, least: int) -> int:
    """Return the bytes of all states that an audit of at ``least`` so many segments keeps."""
    spec = task_inputs.spec
    market = session.chain.read(system.PARAMETERS).market
    audited = max(count_audited(spec, market, read_options(session, task_inputs.task)), least)
    count = 2 * audited if spec.mode == tasks.TOLERANT else audited + 1  # a standstill may be required, too
    frozen = {tensor.name for tensor in task_inputs.left_out}
    size = sum(tensor_bytes(*kind) for key, kind in task_inputs.layout.items() if key not in frozen)
    return min(count, tasks.segment_count(spec)) * (size + FILE_HEADER)


def bound_states(session: Session, task_inputs: TaskInputs, least: int) -> int:
    """Return an upper bound on `measure_states`, without downloading anything."""
    if task_inputs.start_state is not None and task_inputs.start_state.sealed:
        task_inputs = replace(task_inputs, may_be_partial=False)  # only a download shows what is frozen
    return measure_states(session, task_inputs, least)
