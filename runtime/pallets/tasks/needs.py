"""What a task needs its workers to know: the first version of the rules that has all that the task uses.

A worker whose release is older could not compute it, and would pay for that. So each draw for the task is among those
who have said that they know as much (`workers.declare`). A task that only uses what version 1 has is for everybody.

Operators, their operations and the inputs of programs say themselves since when they are there. All else that a spec
can ask for, such as another form of checkpoint, is entered in `FORMS` when it comes.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets import system
from solvent.runtime.pallets.tasks.footprints import FOOTPRINTS, compute_footprint
from solvent.runtime.pallets.tasks.spec import SpecError, TaskSpec, task_id
from solvent.runtime.pallets.tasks.storage import NEEDS, STARTS
from solvent.runtime.pallets.tasks.tolerance import Derived
from solvent.runtime.state import State
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.operator_base import Part


class Form(NamedTuple):
    """Something that a spec can ask for, and how to see whether it does."""

    part: Part
    is_used: Callable[[TaskSpec], bool]


BROUGHT = Part(2, "a start from weights of the submitter's own")
FORMS: tuple[Form, ...] = (Form(BROUGHT, lambda spec: not spec.base and spec.start != EMPTY_STATE_ROOT),)
"""What specs can ask for since a later version of the rules than the first."""


def newest_part(
    spec: TaskSpec, program: CheckedProgram, init: CheckedProgram | None, derived: Derived | None = None
) -> Part:
    """Of all that a task uses, what came with the latest version of the rules."""
    parts: list[Part] = [one.newest for one in list_programs(program, init, derived)]
    return max(parts + [form.part for form in FORMS if form.is_used(spec)])


def list_programs(
    program: CheckedProgram, init: CheckedProgram | None, derived: Derived | None
) -> list[CheckedProgram]:
    """All programs that a task runs, the training first."""
    return [one for one in (program, init, *(derived.checked if derived else ())) if one is not None]


def require_rules(part: Part, version: int) -> None:
    """Raises `SpecError` where a task uses what a chain under that version of the rules does not have."""
    if part.since > version:
        raise SpecError(
            f"{part.name} needs version {part.since} of the rules, and this network runs version {version}: "
            "leave it out, or submit the task once the network has changed"
        )


def note_needs(
    state: State, spec: TaskSpec, program: CheckedProgram, init: CheckedProgram | None, derived: Derived | None
) -> None:
    """Keep what the workers of a new task must know, and what they must have room for."""
    name, needed = task_id(spec), newest_part(spec, program, init, derived).since
    if needed > system.FIRST_RULES:
        NEEDS.put(state, name, needed)
    programs = list_programs(program, init, derived)
    FOOTPRINTS.put(state, name, compute_footprint(spec, programs, STARTS.get(state, name) or ()))


def needed_rules(state: State, task: bytes) -> int:
    """The version of the rules that a worker must know to be drawn for a task."""
    return NEEDS.get(state, task) or system.FIRST_RULES
