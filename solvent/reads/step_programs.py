"""Reading the step programs that a spec or a job names: one program, or those of a plan.

All that a node sends is checked against its root.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.errors import BadAnswer
from solvent.runtime.codec import encode
from solvent.runtime.pallets import tasks
from solvent.runtime.state import Map
from solvent.runtime.vm.check import hash_program
from solvent.runtime.vm.plan import PackedPlan, StepPlan, compute_plan_root

Read = Callable[[Map[bytes, Any], bytes], Any]
"""Reads one entry of a storage map, as `Client.read` does."""


def read_steps(read: Read, root: bytes) -> bytes | None:
    """Return the stored form (`solvent.formats.step_programs`) of the program or plan with this root.

    It is None if the chain lacks any of it. Raises `BadAnswer`.
    """
    program = _read_program(read, root)
    plan = _read_plan(read, root) if program is None else None
    if plan is None:
        return program
    programs = tuple(filter(None, (_read_program(read, member) for member in plan.programs)))
    return encode(PackedPlan(programs, plan.order)) if len(programs) == len(plan.programs) else None


def read_first(read: Read, root: bytes) -> bytes | None:
    """Do as `read_steps`, but return only the first program of a plan. It has the state of them all."""
    program = _read_program(read, root)
    plan = _read_plan(read, root) if program is None else None
    return program if plan is None else _read_program(read, plan.programs[0])


def _read_program(read: Read, root: bytes) -> bytes | None:
    program: bytes | None = read(tasks.PROGRAMS, root)
    if program is not None and hash_program(program) != root:
        raise BadAnswer(f"the node sent a program that does not hash to {root.hex()}; use another node")
    return program


def _read_plan(read: Read, root: bytes) -> StepPlan | None:
    plan: StepPlan | None = read(tasks.PLANS, root)
    if plan is not None and compute_plan_root(plan) != root:
        raise BadAnswer(f"the node sent a plan that does not hash to {root.hex()}; use another node")
    return plan
