"""Whether a worker keeps a large task's activations, which is faster than the recomputation that the chain assumes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from solvent.ml.exact.spare_memory import compute_spare_memory
from solvent.ml.workers.resources.limits import Need
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.schedule import Schedule, compute_schedule, require_schedule


def choose_schedules(programs: Sequence[CheckedProgram], need: Need, limit: int) -> tuple[list[Schedule], Need]:
    """Return the schedule to train with for each step program, and the task's need with them.

    A program keeps its activations if the task then fits into `SHARE` of the memory ``limit``, which leaves room for
    other tasks. `KEEP_VARIABLE` may allow all of it, or none.
    """
    assumed = [require_schedule(program) for program in programs]
    spare = compute_spare_memory(limit) - need.memory
    if spare < 0:
        return assumed, need
    size = measure_arena(assumed)
    keeping = list_keeping(programs, assumed)
    chosen = [fast if fast.size <= size + spare else own for fast, own in zip(keeping, assumed, strict=True)]
    return chosen, replace(need, memory=need.memory + max(measure_arena(chosen) - size, 0))


def list_keeping(programs: Sequence[CheckedProgram], schedules: Sequence[Schedule]) -> list[Schedule]:
    """Return for each program the schedule that keeps all activations, or else its one of the ``schedules``."""
    pairs = zip(programs, schedules, strict=True)
    return [compute_schedule(program, kept_bytes=program.value_bytes) or schedule for program, schedule in pairs]


def measure_arena(schedules: Sequence[Schedule]) -> int:
    """Return the bytes of the one arena that the schedules of a task's step programs share."""
    return max(schedule.size for schedule in schedules)
