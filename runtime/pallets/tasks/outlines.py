"""Outlines: what prices, deadlines and footprints need to know of a task's step programs.

No block could check all programs of a plan (`solvent.runtime.vm.plan`). So a submission carries only the first, and
knows the others by the `ProgramFacts` that were stored with them (`stored_programs`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from solvent.runtime.codec import U32, U63, Hash, Record
from solvent.runtime.vm.check import MAX_GAS, CheckedProgram, Summary
from solvent.runtime.vm.gas import plain_step_time, recomputation_time, step_time
from solvent.runtime.vm.operator_base import Feature
from solvent.runtime.vm.plan import StepPlan, StepPrograms, compute_plan_root, hash_interface
from solvent.runtime.vm.schedule import require_schedule

PLANS_SINCE = 8
"""The first runtime version in which a task can have a plan."""
PLAN = Feature(since=PLANS_SINCE, name="a task of several step programs")


class ScheduleFacts(Record):
    """What a step costs if it recomputes activations (`solvent.runtime.vm.schedule`)."""

    recomputation: U63
    """How much longer it takes, in scalar operations."""
    arena: U63
    """The bytes of its values."""
    launches: U63
    """The number of its kernel calls."""


NOT_SCHEDULED = ScheduleFacts(recomputation=0, arena=0, launches=0)


class ProgramFacts(Record):
    """What a submission reads of a stored program, in place of checking it."""

    summary: Summary
    """Its counts and totals."""
    interface: Hash
    """The hash of what all programs of a plan share: inputs, state and metrics."""
    since: U32
    """The first runtime version that has everything it uses."""
    feature: str
    """The name of the feature that needs that version."""
    is_scheduled: bool
    """Whether it was stored for a task with the option ``recompute``."""
    schedule: ScheduleFacts
    """The costs of its schedule; zeros unless it ``is_scheduled``."""


class Outline(NamedTuple):
    """A task's first step program and, if it has a plan, the facts of the others."""

    first: CheckedProgram
    """The only program, or program 0 of the plan."""
    plan: StepPlan | None = None
    """The plan, if there is one."""
    others: tuple[ProgramFacts, ...] = ()
    """The facts of its further programs."""

    @property
    def root(self) -> bytes:
        """What the spec must name as its program."""
        return self.first.root if self.plan is None else compute_plan_root(self.plan)

    @property
    def order(self) -> bytes:
        """The index of the program that each step runs, repeated as often as needed."""
        return b"\0" if self.plan is None else self.plan.order

    @property
    def newest(self) -> Feature:
        """The feature that needs the newest runtime version."""
        if self.plan is None:
            return self.first.newest
        return max(PLAN, self.first.newest, *(Feature(facts.since, facts.feature) for facts in self.others))

    def list_operations(self) -> list[int]:
        """Return the scalar operations of a step of each program."""
        return [self.first.gas, *(facts.summary.gas for facts in self.others)]

    def list_times(self, recompute: bool) -> list[int]:
        """Return the `step_time` of each program."""
        times = [step_time(self.first, recompute)]
        for facts in self.others:
            times.append(plain_step_time(facts.summary) + (facts.schedule.recomputation if recompute else 0))
        return times


Training = CheckedProgram | StepPrograms | Outline
"""A task's training: its one program, all its programs as a client has them, or their outline as the chain has it."""


def measure_schedule(program: CheckedProgram) -> ScheduleFacts:
    """Return the costs of a program's schedule. Raises `ProgramError` if it has none."""
    schedule = require_schedule(program)
    return _cap_schedule(program, schedule.size, schedule.launches)


def bound_schedule(program: CheckedProgram) -> ScheduleFacts:
    """Return `measure_schedule` or, for a deep program, only what every arena holds: the inputs."""
    return _cap_schedule(program, program.summary.input_bytes, 0) if program.is_deep else measure_schedule(program)


def _cap_schedule(program: CheckedProgram, arena: int, launches: int) -> ScheduleFacts:
    """Return the costs of a schedule, cut off at 63 bits."""
    recomputation = min(recomputation_time(program), MAX_GAS)
    return ScheduleFacts(recomputation=recomputation, arena=min(arena, MAX_GAS), launches=min(launches, MAX_GAS))


def compute_facts(
    program: CheckedProgram, recompute: bool, measure: Callable[[CheckedProgram], ScheduleFacts] = bound_schedule
) -> ProgramFacts:
    """Return the facts of a program. Raises `ProgramError` if it is to ``recompute``, and has no schedule."""
    return ProgramFacts(
        summary=program.summary,
        interface=hash_interface(program),
        since=program.newest.since,
        feature=program.newest.name,
        is_scheduled=recompute,
        schedule=measure(program) if recompute else NOT_SCHEDULED,
    )


def build_outline(
    training: Training, recompute: bool = False, measure: Callable[[CheckedProgram], ScheduleFacts] = bound_schedule
) -> Outline:
    """Return the outline of a training. Raises `ProgramError` as `compute_facts` does."""
    if isinstance(training, Outline):
        return training
    if isinstance(training, CheckedProgram):
        return Outline(training)
    others = tuple(compute_facts(program, recompute, measure) for program in training.programs[1:])
    return Outline(training.first, training.plan, others)
