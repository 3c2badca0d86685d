"""Submitting a task with `Options`, which are priced with it, with `Requirements`, or with a plan. None changes."""

from __future__ import annotations

from solvent.runtime.codec import AccountId, Record
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallet import Context
from solvent.runtime.pallets.tasks.calls import Submit, SubmitCounted, enter, weigh_counted
from solvent.runtime.pallets.tasks.frozen import store_frozen
from solvent.runtime.pallets.tasks.lifecycle import require_task
from solvent.runtime.pallets.tasks.private import SubmitFor, enter_private, weigh_private
from solvent.runtime.pallets.tasks.programs import check_bytes, weigh_schedules
from solvent.runtime.pallets.tasks.spec import Options
from solvent.runtime.pallets.tasks.storage import NO_REQUIREMENTS, PALLET, REQUIREMENTS, InvalidSpec, Requirements
from solvent.runtime.vm.check import looks_deep
from solvent.runtime.vm.plan import StepPlan, validate_plan
from solvent.runtime.weights import CALLS


class SubmitWithOptions(Record):
    """Submit a public or private task with ``options``."""

    submission: SubmitCounted | SubmitFor
    """The public or private task."""
    options: Options
    """What the submitter asks for besides the spec."""


class SubmitWithRequirements(Record):
    """Submit a public or private task with ``options``, which may all be left at their defaults, and
    ``requirements``."""

    submission: SubmitCounted | SubmitFor
    """The public or private task."""
    options: Options
    """What the submitter asks for besides the spec."""
    requirements: Requirements
    """What it requires of the task's workers."""


class SubmitWithFrozen(Record):
    """Submit a public, exact task as `SubmitWithRequirements` does. Its demands cover only the tensors that training
    changes, and its workers need runtime version 7."""

    submission: SubmitCounted
    """The task."""
    options: Options
    """What the submitter asks for besides the spec."""
    requirements: Requirements
    """What it requires of the task's workers."""


class SubmitWithPlan(Record):
    """Submit an exact task of several step programs. Its spec names the plan, and its submission has the first program.
    The others must be stored (`StoreProgram`). Its workers need runtime version 8."""

    submission: SubmitCounted | SubmitFor
    """The public or private task."""
    options: Options
    """What the submitter asks for besides the spec."""
    requirements: Requirements
    """What it requires of the task's workers."""
    plan: StepPlan
    """The programs' roots, and which of them each step runs."""
    omits_frozen: bool
    """Whether its demands cover only the tensors that training changes, as with `SubmitWithFrozen`."""


def weigh_planning(plan: StepPlan) -> int:
    """Return the weight that a plan adds to a submission: that of reading facts, and of summing over its order."""
    return CALLS["tasks.submit_with_plan"] + CALLS["tasks.submit_with_plan.step"] * len(plan.order)


def weigh_options(submission: Submit, options: Options) -> int:
    """Return the weight that options add to a submission, which is mostly that of computing schedules."""
    programs = (submission.program, submission.init_program) if options.recompute else ()
    # A node weighs a call before anybody pays for it, so nothing is decoded here.
    scheduled = [data for data in programs if not looks_deep(data)]
    return CALLS["tasks.submit_with_options"] + weigh_schedules(scheduled)


def _weigh(args: SubmitWithOptions | SubmitWithRequirements | SubmitWithFrozen | SubmitWithPlan) -> int:
    if isinstance(args.submission, SubmitFor):
        counted = args.submission.counted
        weight = weigh_private(args.submission)
    else:
        counted = args.submission
        weight = weigh_counted(counted)
    return weight + weigh_options(counted.submission, args.options)


@PALLET.call(weight=_weigh)
def submit_with_options(ctx: Context, origin: AccountId, args: SubmitWithOptions) -> None:
    """Submit a task with a value at stake, a full audit, a longer challenge window, or a minimum speed."""
    _enter(ctx, origin, args.submission, args.options)


@PALLET.call(weight=_weigh)
def submit_with_requirements(ctx: Context, origin: AccountId, args: SubmitWithRequirements) -> None:
    """Submit a task that waits for a large enough pool of verifiers, or for a solver that can be slashed."""
    task_id = _enter(ctx, origin, args.submission, args.options)
    _store_requirements(ctx, task_id, args.requirements)


@PALLET.call(weight=_weigh)
def submit_with_frozen(ctx: Context, origin: AccountId, args: SubmitWithFrozen) -> None:
    """Submit a task whose demands leave its frozen tensors out, so that only the others must fit a placement."""
    task_id = _enter(ctx, origin, args.submission, args.options)
    _store_requirements(ctx, task_id, args.requirements)
    _omit_frozen(ctx, task_id, args.submission.submission)


def _weigh_with_plan(args: SubmitWithPlan) -> int:
    return _weigh(args) + weigh_planning(args.plan)


@PALLET.call(weight=_weigh_with_plan)
def submit_with_plan(ctx: Context, origin: AccountId, args: SubmitWithPlan) -> None:
    """Submit a task whose batches have several shapes, and refund the signer's deposits for its programs."""
    try:
        validate_plan(args.plan)
    except ProgramError as error:
        raise InvalidSpec(str(error)) from None
    task_id = _enter(ctx, origin, args.submission, args.options, args.plan)
    _store_requirements(ctx, task_id, args.requirements)
    if args.omits_frozen:
        if isinstance(args.submission, SubmitFor):
            raise InvalidSpec("only the demands of a public task can leave frozen tensors out, and this one is private")
        _omit_frozen(ctx, task_id, args.submission.submission)


def _omit_frozen(ctx: Context, task_id: bytes, programs: Submit) -> None:
    spec = require_task(ctx.state, task_id).spec
    init = check_bytes(programs.init_program) if spec.init_program else None
    store_frozen(ctx.state, spec, check_bytes(programs.program), init)


def _store_requirements(ctx: Context, task_id: bytes, requirements: Requirements) -> None:
    if requirements != NO_REQUIREMENTS:
        REQUIREMENTS.put(ctx.state, task_id, requirements)


def _enter(
    ctx: Context, origin: bytes, submission: SubmitCounted | SubmitFor, options: Options, plan: StepPlan | None = None
) -> bytes:
    if isinstance(submission, SubmitFor):
        return enter_private(ctx, origin, submission, options, plan)
    return enter(ctx, origin, submission.submission, submission.distinct_nodes, options, plan)
