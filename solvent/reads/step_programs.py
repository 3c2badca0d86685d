"""Reading the step programs that a spec or a job names: one program, or those of a plan."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.runtime.codec import encode
from solvent.runtime.pallets import tasks
from solvent.runtime.state import Map
from solvent.runtime.vm.plan import PackedPlan

Read = Callable[[Map[bytes, Any], bytes], Any]
"""Reads one entry of a storage map, as `Client.read` does."""


def read_steps(read: Read, root: bytes) -> bytes | None:
    """Return the stored form (`solvent.formats.step_programs`) of the program or plan with this root.

    It is None if the chain lacks any of it.
    """
    program: bytes | None = read(tasks.PROGRAMS, root)
    plan = read(tasks.PLANS, root) if program is None else None
    if plan is None:
        return program
    programs = tuple(read(tasks.PROGRAMS, member) for member in plan.programs)
    return None if None in programs else encode(PackedPlan(programs, plan.order))


def read_first_root(read: Read, root: bytes) -> bytes:
    """Return the root of a plan's first program. Any other root is returned as it is."""
    plan = read(tasks.PLANS, root)
    return root if plan is None else bytes(plan.programs[0])


def read_first(read: Read, root: bytes) -> bytes | None:
    """Return the encoded program with this root or, for a plan, its first. It is None if the chain has neither."""
    program: bytes | None = read(tasks.PROGRAMS, root) or read(tasks.PROGRAMS, read_first_root(read, root))
    return program
