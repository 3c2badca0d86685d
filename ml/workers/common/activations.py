"""Whether a worker keeps a large task's activations, which is faster than the recomputation that the chain assumes."""

from __future__ import annotations

import os
from dataclasses import replace

from solvent.ml.workers.common.limits import Need
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.schedule import Schedule, compute_schedule, require_schedule

KEEP_VARIABLE = "SOLVENT_KEEP_ACTIVATIONS"


def choose_schedule(program: CheckedProgram, need: Need, limit: int) -> tuple[Schedule, Need]:
    """Return the schedule to train with, and the task's need with it. Activations are kept only if `KEEP_VARIABLE` is 1
    and they fit into the memory ``limit``, since the worker then has less room for other tasks."""
    assumed = require_schedule(program)
    keeping = (
        compute_schedule(program, kept_bytes=program.value_bytes) if os.environ.get(KEEP_VARIABLE) == "1" else None
    )
    if keeping is None or (memory := need.memory + max(keeping.size - assumed.size, 0)) > limit:
        return assumed, need
    return keeping, replace(need, memory=memory)
