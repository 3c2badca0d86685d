"""Whether a worker keeps a large task's activations, which is faster than the recomputation that the chain assumes."""

from __future__ import annotations

import os
from dataclasses import replace

from solvent.ml.workers.common.limits import Need
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.schedule import Schedule, compute_schedule, require_schedule

KEEP_VARIABLE = "SOLVENT_KEEP_ACTIVATIONS"
SHARE = 0.25
"""One task's share of a worker with the default capacity."""


def choose_schedule(program: CheckedProgram, need: Need, limit: int) -> tuple[Schedule, Need]:
    """Return the schedule to train with, and the task's need with it. Activations are kept if the task then fits into
    `SHARE` of the memory ``limit``, which leaves room for other tasks. `KEEP_VARIABLE` may allow all of it, or none."""
    assumed = require_schedule(program)
    allowed = _allowed_memory(limit)
    if need.memory > allowed:
        return assumed, need
    keeping = compute_schedule(program, kept_bytes=program.value_bytes)
    if keeping is None:
        return assumed, need
    memory = need.memory + max(keeping.size - assumed.size, 0)
    if memory > allowed:
        return assumed, need
    return keeping, replace(need, memory=memory)


def _allowed_memory(limit: int) -> int:
    """Return the bytes that a task may take if it keeps its activations."""
    setting = os.environ.get(KEEP_VARIABLE, "")
    if setting == "1":
        return limit
    if setting == "0":
        return 0
    return int(SHARE * limit)
