"""Whether a worker keeps a large task's activations, which is faster than the recomputation that the chain assumes."""

from __future__ import annotations

from dataclasses import replace

from solvent.ml.exact.spare_memory import compute_spare_memory
from solvent.ml.workers.resources.limits import Need
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.schedule import Schedule, compute_schedule, require_schedule


def choose_schedule(program: CheckedProgram, need: Need, limit: int) -> tuple[Schedule, Need]:
    """Return the schedule to train with, and the task's need with it. Activations are kept if the task then fits into
    `SHARE` of the memory ``limit``, which leaves room for other tasks. `KEEP_VARIABLE` may allow all of it, or none."""
    assumed = require_schedule(program)
    allowed = compute_spare_memory(limit)
    if need.memory > allowed:
        return assumed, need
    keeping = compute_schedule(program, kept_bytes=program.value_bytes)
    if keeping is None:
        return assumed, need
    memory = need.memory + max(keeping.size - assumed.size, 0)
    if memory > allowed:
        return assumed, need
    return keeping, replace(need, memory=memory)
