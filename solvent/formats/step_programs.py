"""A task's step programs as one byte string, as bundles and certified folders store them.

One program is stored as its own encoding. Several are a `PackedPlan`, which no reader can mistake for a program.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from solvent.runtime.codec import encode
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.vm.check import CheckedProgram, hash_program
from solvent.runtime.vm.plan import (
    PackedPlan,
    StepPlan,
    StepPrograms,
    compute_plan_root,
    is_plan,
    unpack_steps,
)
from solvent.runtime.vm.program import Program


def pack_steps(programs: Sequence[bytes], order: bytes) -> bytes:
    """Return the stored form of encoded programs in this order. Equal ones are merged, and unused ones left out."""
    used = list(dict.fromkeys(programs[index] for index in sorted(set(order))))
    if len(used) == 1:
        return used[0]
    positions = {index: used.index(programs[index]) for index in set(order)}
    return encode(PackedPlan(tuple(used), bytes(positions[index] for index in order)))


def describe_steps(data: bytes) -> StepPlan:
    """Return the roots and the order of step programs in their stored form, even if there is only one."""
    packed = unpack_steps(data)
    return StepPlan(tuple(map(hash_program, packed.programs)), packed.order)


def hash_steps(data: bytes) -> bytes:
    """Return `StepPrograms.root` of a stored form, without the cost of checking it. Raises `ProgramError`."""
    return compute_plan_root(describe_steps(data)) if is_plan(data) else hash_program(data)


def cut_steps(data: bytes, steps: range) -> bytes:
    """Return the stored form whose steps from 0 on run the programs of these global ``steps``."""
    packed = unpack_steps(data)
    period = len(packed.order)
    return pack_steps(packed.programs, bytes(packed.order[step % period] for step in steps[:period]))


def map_steps(data: bytes, rewrite: Callable[[CheckedProgram], Program]) -> bytes:
    """Return the stored form in which each program is rewritten."""
    steps = check_steps(data)
    return pack_steps([encode(rewrite(program)) for program in steps.programs], steps.order)


def find_largest(steps: StepPrograms) -> CheckedProgram:
    """Return the program with the most gas."""
    return max(steps.programs, key=lambda program: program.gas)
