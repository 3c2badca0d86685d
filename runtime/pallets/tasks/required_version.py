"""The runtime version that a task requires of its workers: the first that has everything the task uses.

An older worker could not compute the task, so draws take only workers that have declared that version
(`workers.declare`). Operators, operations and program inputs carry their own version. Other features of a spec are
listed in `FORMS`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, TypeVar

from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets import system
from solvent.runtime.pallets.tasks.footprints import FOOTPRINTS, bound_footprint, include_audit
from solvent.runtime.pallets.tasks.outlines import Outline, Training, build_outline
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT
from solvent.runtime.pallets.tasks.spec import NO_OPTIONS, OPTIONS_SINCE, Options, SpecError, TaskSpec, compute_task_id
from solvent.runtime.pallets.tasks.storage import NEEDS, OPTIONS, RECOMPUTATION, STARTS, options_of, requirements_of
from solvent.runtime.pallets.tasks.tolerance import Derived
from solvent.runtime.state import State
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.gas import recomputation_time
from solvent.runtime.vm.operator_base import Feature

T = TypeVar("T", bound=Training)


class Form(NamedTuple):
    """A feature of a spec, and a test of whether a spec uses it."""

    part: Feature
    """The feature's name, and the first runtime version that has it."""
    is_used: Callable[[TaskSpec], bool]
    """Returns whether a spec uses the feature."""


UPLOADED_START = Feature(since=2, name="a start from uploaded weights")
FORMS: tuple[Form, ...] = (
    Form(part=UPLOADED_START, is_used=lambda spec: not spec.base and spec.start != EMPTY_STATE_ROOT),
)
"""The features of specs that runtime version 1 lacks."""
RECOMPUTE = Feature(since=4, name="the recomputation of activations")
SPEED = Feature(since=4, name="a minimum speed")
REFERENCE = Feature(since=4, name="a base model by reference")
KEEPERS_SINCE = 8
"""The first runtime version whose verifiers answer demands for the states of a full audit."""


def newest_feature(
    spec: TaskSpec,
    training: Training,
    init: CheckedProgram | None,
    derived: Derived | None = None,
    options: Options = NO_OPTIONS,
) -> Feature:
    """Return the task's feature that requires the latest runtime version."""
    features = [program.newest for program in list_programs(build_outline(training), init, derived)]
    if options.recompute:
        features.append(RECOMPUTE)
    if options.minimum_speed:
        features.append(SPEED)
    if options.base_url:
        features.append(REFERENCE)
    features += [form.part for form in FORMS if form.is_used(spec)]
    return max(features)


def list_programs(training: T, init: CheckedProgram | None, derived: Derived | None) -> list[T | CheckedProgram]:
    """Return all programs that a task runs, the training first."""
    programs: list[T | CheckedProgram] = [training]
    if init is not None:
        programs.append(init)
    if derived is not None:
        programs.extend(derived.checked)
    return programs


def require_feature(part: Feature, version: int) -> None:
    """Raise `SpecError` if a chain with this runtime version lacks a feature."""
    if part.since > version:
        raise SpecError(
            f"{part.name} needs runtime version {part.since}, and this network runs version {version}: "
            "leave it out, or submit the task after the runtime upgrade"
        )


def compute_required_version(
    spec: TaskSpec, training: Training, init: CheckedProgram | None, derived: Derived | None, options: Options
) -> int:
    """Return the runtime version that a new task requires of its workers, on a chain from before `KEEPERS_SINCE`."""
    version = newest_feature(spec, training, init, derived, options).since
    return max(version, OPTIONS_SINCE) if options.full_audit else version


def store_version_and_footprint(
    state: State, spec: TaskSpec, outline: Outline, init: CheckedProgram | None, derived: Derived | None
) -> None:
    """Store the runtime version, the footprint and the time for recomputation that a new task requires."""
    task_id = compute_task_id(spec)
    options = options_of(state, task_id)
    version = compute_required_version(spec, outline, init, derived, options)
    if options.full_audit:
        version = max(version, KEEPERS_SINCE)
    if version > system.FIRST_RULES:
        NEEDS.put(state, task_id, version)
    programs = list_programs(outline, init, derived)
    footprint = bound_footprint(spec, programs, STARTS.get(state, task_id) or (), options.recompute)
    FOOTPRINTS.put(state, task_id, include_audit(footprint, spec, options))
    if options.recompute:
        for checked in list_programs(outline.first, init, derived):
            RECOMPUTATION.put(state, checked.root, min(recomputation_time(checked), MAXIMUM_AMOUNT))
        for root, facts in zip(outline.plan.programs[1:] if outline.plan else (), outline.others, strict=True):
            RECOMPUTATION.put(state, root, facts.schedule.recomputation)


def required_version_of(state: State, task: bytes) -> int:
    """Return the runtime version that a worker must know to be drawn for a task."""
    return NEEDS.get(state, task) or system.FIRST_RULES


def are_kept_by_verifiers(options: Options, required_version: int) -> bool:
    """Return whether a task's states are demanded of its verifiers: it has a full audit, and all its workers know that
    duty. The solver then owes only the first state of a later share."""
    return options.full_audit and required_version >= KEEPERS_SINCE


def is_kept_by_verifiers(state: State, task_id: bytes) -> bool:
    """Return `are_kept_by_verifiers` for a task on chain."""
    return are_kept_by_verifiers(options_of(state, task_id), required_version_of(state, task_id))


def needs_slashable_solver(state: State, task_id: bytes) -> bool:
    """Return whether a task's solver must have declared runtime version 4 or later. Earlier releases are not slashed
    for every state that they withhold. Nor can they limit their stake, which options may raise."""
    return requirements_of(state, task_id).slashable or OPTIONS.contains(state, task_id)
