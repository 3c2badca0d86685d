"""Extrinsics of the tasks pallet, for submitters and solvers, and the pallet's invariants."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.runtime.blob_parameters import BlobParameters
from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, decode, replace
from solvent.runtime.errors import CodecError, ProgramError
from solvent.runtime.market_parameters import PARTS, MarketParameters, parts_of
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, groups, system, workers
from solvent.runtime.pallets.tasks.accounting import escrow_reason, fee_of, pay
from solvent.runtime.pallets.tasks.assignment import is_being_drawn, require_market_capacity, weigh_draw_check
from solvent.runtime.pallets.tasks.duties import ACCEPT_TASK, TRAIN
from solvent.runtime.pallets.tasks.lifecycle import (
    enter_pool,
    finish,
    lacks_data,
    pass_on,
    put_task,
    require_status,
    require_task,
    seek_profile,
)
from solvent.runtime.pallets.tasks.models import price_model, store_model
from solvent.runtime.pallets.tasks.outlines import Outline, ProgramFacts
from solvent.runtime.pallets.tasks.placing import PlaceData, PlaceUnhosted, place_inputs, weigh_placing, weigh_unhosted
from solvent.runtime.pallets.tasks.pricing import (
    FETCHED_BYTES,
    Estimate,
    carried_bytes,
    estimate,
    list_segment_operations,
)
from solvent.runtime.pallets.tasks.programs import (
    check_bytes,
    check_submitted,
    check_weight,
    count_weighed_bytes,
    put_program,
)
from solvent.runtime.pallets.tasks.pruning import use_programs
from solvent.runtime.pallets.tasks.required_version import (
    newest_feature,
    require_feature,
    store_version_and_footprint,
)
from solvent.runtime.pallets.tasks.reserves import store_reserves
from solvent.runtime.pallets.tasks.silence import watch_solver
from solvent.runtime.pallets.tasks.size_limits import require_storable
from solvent.runtime.pallets.tasks.spec import (
    NO_OPTIONS,
    TOLERANT,
    Options,
    TaskSpec,
    compute_task_id,
    validate_bounds,
    validate_options,
    validate_programs,
)
from solvent.runtime.pallets.tasks.start_states import check_start
from solvent.runtime.pallets.tasks.storage import (
    ASSIGNED,
    AUDIT_PROGRAMS,
    AUDITING,
    CANCELLED,
    DISPUTED,
    LIVE,
    LOOKS,
    OPTIONS,
    PALLET,
    PLANS,
    POOLED,
    PROFILING,
    PROGRESS,
    PROVED,
    RETRIES,
    SEGMENT_OPERATIONS,
    STARTS,
    TASKS,
    TRAINING,
    TURNS,
    WITH_SOLVER,
    Accepted,
    BadProgress,
    Cancelled,
    Continued,
    DuplicateTask,
    InvalidProgram,
    InvalidSpec,
    NotTheSolver,
    NotTheSubmitter,
    Progress,
    Progressed,
    Submitted,
    Task,
    WrongStatus,
)
from solvent.runtime.pallets.tasks.stored_programs import refund_deposit, require_facts
from solvent.runtime.pallets.tasks.terms import store_terms
from solvent.runtime.pallets.tasks.tolerance import (
    DERIVED_BYTES,
    DERIVED_NODES,
    DERIVED_SLACK,
    audit_work,
    derive_programs,
)
from solvent.runtime.state import State
from solvent.runtime.vm.check import bound_distinct
from solvent.runtime.vm.plan import StepPlan
from solvent.runtime.vm.program import MAX_NODES
from solvent.runtime.weights import CALLS

MAXIMUM_SPEC_BYTES = 64 * 1024
HAS_PROOF: list[Callable[[State, bytes], bool]] = []
"""Callbacks that return whether a proof was ever registered for a task. The proofs pallet registers one."""


class Submit(Record):
    """Submit a task: the canonical bytes of its `TaskSpec`, its training program, and its init program, if any.
    ``start`` has the roots of its start state's tensors, sorted by name."""

    spec: bytes
    """The encoded `TaskSpec`."""
    program: bytes
    """The encoded program of one training step; with a plan, its first program."""
    init_program: bytes
    """The encoded program of the initialisation; empty if the spec names none."""
    start: tuple[Hash, ...]
    """The roots of the start state's tensors, in the order of their names."""


class Accept(Record):
    """Accept an assignment. The training deadline starts."""

    task: Hash
    """The task's id."""


class Decline(Record):
    """Decline an assignment."""

    task: Hash
    """The task's id."""


class Heartbeat(Record):
    """Report the steps done so far, and the latest loss as the bits of an f32."""

    task: Hash
    """The task's id."""
    step: U63
    """The number of steps done. It may not decrease."""
    loss_bits: U32
    """The latest loss, as the bits of an f32."""


class Cancel(Record):
    """Cancel a task that no solver has accepted."""

    task: Hash
    """The task's id."""


class SubmitCounted(Record):
    """Submit a task and declare how many distinct nodes its programs have (`count_distinct`). These dominate the
    weight, so a model with many equal layers pays less. The call fails if there are more than ``distinct_nodes``."""

    submission: Submit
    """The task."""
    distinct_nodes: U32
    """The most distinct nodes that its programs have together, derived programs included."""


def weigh_submission(args: Submit, distinct: int | None = None) -> int:
    """Return the weight of checking a submission's programs. The derived programs of a tolerant task are bounded by the
    length of its training program; any spec that contains the word "tolerant" pays for them."""
    length = count_weighed_bytes(args.program) + count_weighed_bytes(args.init_program)
    if _may_derive(args):
        length += DERIVED_BYTES * len(args.program) + DERIVED_SLACK
    tensors = CALLS["tasks.submit.tensor"] * len(args.start)
    return CALLS["tasks.submit"] + check_weight(length, most_distinct(args) if distinct is None else distinct) + tensors


def most_distinct(args: Submit) -> int:
    """Return the distinct nodes that an uncounted submission pays for: as if no two were alike."""
    training = bound_distinct(args.program)
    derived = DERIVED_NODES * (training + 1) if _may_derive(args) else 0
    return training + bound_distinct(args.init_program) + derived


def _may_derive(args: Submit) -> bool:
    """Return whether a submission may be tolerant, without decoding its spec."""
    return TOLERANT.encode() in args.spec


def weigh_counted(args: SubmitCounted) -> int:
    """Return the weight of a submission that declares its distinct nodes, in nanoseconds."""
    return weigh_submission(args.submission, args.distinct_nodes)


@PALLET.call(weight=weigh_submission)
def submit(ctx: Context, origin: AccountId, args: Submit) -> None:
    """Validate and price a task, hold its escrow, and put it into the pool. A tolerant task is profiled first."""
    enter(ctx, origin, args, most_distinct(args))


@PALLET.call(weight=weigh_counted)
def submit_counted(ctx: Context, origin: AccountId, args: SubmitCounted) -> None:
    """Submit a task, at the weight of its declared number of distinct nodes."""
    enter(ctx, origin, args.submission, args.distinct_nodes)


def enter(
    ctx: Context,
    origin: AccountId,
    args: Submit,
    distinct: int,
    options: Options = NO_OPTIONS,
    plan: StepPlan | None = None,
) -> bytes:
    """Validate and price a new task, hold its escrow, store and queue it, and return its id.

    :param distinct: the number of distinct nodes whose check the call has paid for.
    :param plan: the well-formed plan that the spec names, if it names one.
    """
    network = system.parameters(ctx.state)
    version = system.RUNTIME_VERSION.get(ctx.state)
    market = network.market
    carried = carried_bytes(network.block)
    others = () if plan is None else require_facts(ctx.state, plan, options.recompute)
    encoded = args.spec, args.program, args.init_program
    spec, priced = validate_submission(
        *encoded, market, version, distinct, carried, options, network.blobs, plan, others
    )

    task_id = compute_task_id(spec)
    if TASKS.contains(ctx.state, task_id):
        raise DuplicateTask(f"task {task_id.hex()} exists already: change its salt")
    require_market_capacity(ctx)
    if spec.base:
        groups.require_reader(ctx, spec.base, origin)
    program = check_bytes(args.program)
    init = check_bytes(args.init_program) if spec.init_program else None
    require_storable(spec, program, network.blobs)

    if options != NO_OPTIONS:
        OPTIONS.put(ctx.state, task_id, options)
    store_reserves(ctx.state, spec, priced, program)
    start = check_start(ctx.state, spec, init or program, args.start)
    outline = Outline(program, plan, others)
    if plan is not None:
        PLANS.put(ctx.state, spec.program, plan)
        SEGMENT_OPERATIONS.put(ctx.state, task_id, list_segment_operations(spec, outline))
        for root in plan.programs:
            refund_deposit(ctx, origin, root)
    balances.hold(ctx, origin, escrow_reason(task_id), priced.escrow)

    put_program(ctx.state, args.program)
    if start:
        STARTS.put(ctx.state, task_id, start)
    if spec.init_program:
        put_program(ctx.state, args.init_program)
    derived = derive_programs(spec, program, market.noise_replays)
    if derived is not None:
        AUDIT_PROGRAMS.put(ctx.state, task_id, derived.roots)
        for data in derived:
            put_program(ctx.state, data)
    use_programs(ctx.state, task_id, spec)
    store_terms(ctx.state, task_id)
    store_version_and_footprint(ctx.state, spec, outline, init, derived)
    store_model(ctx.state, spec, program, init)
    if ctx.proxy is not None:
        _, key = ctx.proxy  # a submitter proxy's budget is its key
        groups.SIGNERS.put(ctx.state, task_id, key)
    _queue_task(ctx, origin, task_id, spec, priced)
    return task_id


def _queue_task(ctx: Context, origin: AccountId, task_id: bytes, spec: TaskSpec, priced: Estimate) -> None:
    """Announce a new task, and let it wait for its first worker."""
    ctx.deposit(
        Submitted(
            task=task_id,
            submitter=origin,
            gas=priced.gas,
            solver_fee=priced.solver_fee,
            verifier_fee=priced.verifier_fee,
            treasury_fee=priced.treasury_fee,
            escrow=priced.escrow,
        )
    )
    if spec.base:
        ctx.deposit(Continued(task=spec.base, successor=task_id, submitter=origin))
    task = Task(
        submitter=origin,
        spec=spec,
        estimate=priced,
        status=POOLED,
        attempt=0,
        turn=0,
        solver=b"",
        price=0,
        since=ctx.number,
        pooled=ctx.clock,
        deadline=0,
        excluded=(),
        reviewers=(),
        escrow=priced.escrow,
        final_root=b"",
        payments=(),
        slashes=(),
    )
    if spec.mode == TOLERANT:
        seek_profile(ctx, task, "submitted")
    else:
        enter_pool(ctx, task, "submitted")


@PALLET.call(weight=CALLS["tasks.place_data"], load=weigh_placing)
def place_data(ctx: Context, origin: AccountId, args: PlaceData) -> None:
    """Place the task's data. No worker is drawn before, except on a chain with one author and no holders. It can be
    repeated if too many signers have lost the data."""
    place_inputs(ctx, origin, args.task, args.data_size, ())


@PALLET.call(weight=weigh_unhosted, load=weigh_placing)
def place_unhosted(ctx: Context, origin: AccountId, args: PlaceUnhosted) -> None:
    """Place those of the task's data that neither its base model's hub nor its own URLs serve."""
    place_inputs(ctx, origin, args.task, args.data_size, args.hosted)


def awaits_solver(status: str) -> Callable[[State, bytes, Any], bool]:
    """Return a predicate for whether a call's task has this status, and its signer is the solver.

    Such calls are operational: they may use a block's reserved share. Otherwise an account that fills blocks could make
    every solver miss its deadline.
    """

    def is_awaited(state: State, origin: bytes, args: Any) -> bool:
        task = TASKS.get(state, args.task)
        return task is not None and task.status == status and task.solver == origin

    return is_awaited


@PALLET.call(weight=CALLS["tasks.accept"], operational=awaits_solver(ASSIGNED))
def accept(ctx: Context, origin: AccountId, args: Accept) -> None:
    """Accept an assignment, and start the training deadline."""
    task = require_task(ctx.state, args.task)
    require_status(task, ASSIGNED)
    require_solver(task, origin)
    deadline = ctx.clock + max(task.spec.training_blocks, task.estimate.training_blocks)
    put_task(ctx.state, replace(task, status=TRAINING), deadline)
    watch_solver(ctx, args.task, origin)
    ctx.deposit(Accepted(task=args.task, solver=origin, deadline=deadline))


@PALLET.call(weight=CALLS["tasks.decline"], operational=awaits_solver(ASSIGNED))
def decline(ctx: Context, origin: AccountId, args: Decline) -> None:
    """Decline an assignment without a fine: a solver may be unable to fetch or store the data.

    Underbidding and then picking jobs gains nothing, because a job's price does not depend on the winner's ask.
    """
    task = require_task(ctx.state, args.task)
    require_status(task, ASSIGNED)
    require_solver(task, origin)
    pass_on(ctx, task, "declined", may_return=lacks_data(ctx, ACCEPT_TASK, task.deadline))


@PALLET.call(weight=CALLS["tasks.heartbeat"])
def heartbeat(ctx: Context, origin: AccountId, args: Heartbeat) -> None:
    """Report the progress of training. It is informational, and proves nothing."""
    task = require_task(ctx.state, args.task)
    require_status(task, TRAINING)
    require_solver(task, origin)
    previous = PROGRESS.get(ctx.state, args.task)
    if args.step > task.spec.steps or (previous is not None and args.step < previous.step):
        raise BadProgress(f"step {args.step} of {task.spec.steps}, after step {previous.step if previous else 0}")
    PROGRESS.put(ctx.state, args.task, Progress(step=args.step, loss_bits=args.loss_bits, block=ctx.number))
    ctx.deposit(Progressed(task=args.task, step=args.step, loss_bits=args.loss_bits))


@PALLET.call(weight=CALLS["tasks.cancel"], load=lambda state, args: weigh_draw_check(state, args.task))
def cancel(ctx: Context, origin: AccountId, args: Cancel) -> None:
    """Cancel a task, and refund its escrow less the listing fee. It fails while a verifier profiles the task or a
    solver trains it, and once the task has had a proof. An assigned solver is paid what a missed proof would cost it,
    or a submitter could resubmit until an accomplice is drawn."""
    task = require_task(ctx.state, args.task)
    if origin != task.submitter:
        raise NotTheSubmitter(f"task {args.task.hex()} was submitted by another account")
    require_status(task, PROFILING, POOLED, ASSIGNED)
    # The submitter may have downloaded the model of a true proof that was voided because its solver was away.
    if any(has_proof(ctx.state, args.task) for has_proof in HAS_PROOF):
        raise WrongStatus("the task has had a proof, so it cannot be cancelled: another solver will train it")
    # Once a verifier is drawn, the profiles pallet keeps the deadline, and the task has none.
    if task.status == PROFILING and not task.deadline:
        raise WrongStatus("a verifier is profiling the task: cancel it when that is done")
    # A submitter that knows the outcome could otherwise reject a solver without compensating it.
    if is_being_drawn(ctx, args.task, task):
        raise WrongStatus("the task's solver is being drawn: cancel it once the solver is assigned")
    if task.status == ASSIGNED:
        parts = min(TRAIN.parts(workers.parameters(ctx.state)), PARTS)
        compensation = parts_of(fee_of(task, task.solver), parts)
        task = pay(ctx, task, task.solver, workers.SOLVER, compensation)
    _, refund = finish(ctx, task, CANCELLED)
    ctx.deposit(Cancelled(task=args.task, refund=refund))


def require_solver(task: Task, origin: bytes) -> None:
    """Raise `NotTheSolver` unless ``origin`` is the task's solver."""
    if origin != task.solver:
        raise NotTheSolver("the task is assigned to another account")


def validate_submission(  # noqa: PLR0913 - a submission, and the chain that it is for
    spec_bytes: bytes,
    program_bytes: bytes,
    init_bytes: bytes,
    market: MarketParameters,
    rules: int = system.RULES_VERSION,
    distinct: int = 5 * MAX_NODES,
    carried: int = FETCHED_BYTES,
    options: Options = NO_OPTIONS,
    storage: BlobParameters | None = None,
    plan: StepPlan | None = None,
    others: tuple[ProgramFacts, ...] = (),
) -> tuple[TaskSpec, Estimate]:
    """Return the spec and the price of a submission. It reads no state, and the RPC's ``tasks_estimate`` uses it too.

    :param rules: the chain's runtime version.
    :param distinct: the most distinct nodes that the programs may have together. Each has at most `MAX_NODES`.
    :param carried: the bytes that workers transfer per block (`carried_bytes`). It affects deadlines, not prices.
    :param storage: the limits and the price for keeping the model. Without them, the price leaves that out.
    :param plan: the plan that the spec names, if it names one. ``program_bytes`` is then its first program.
    :param others: the facts of the plan's other programs.
    :raises InvalidSpec: if the spec is malformed, out of bounds or does not fit its programs, or the model is too big.
    :raises InvalidProgram: if a program is invalid, or there are too many distinct nodes.
    """
    try:
        spec: TaskSpec = decode(spec_bytes, TaskSpec, max_bytes=MAXIMUM_SPEC_BYTES)
        validate_bounds(spec, market)
        validate_options(spec, options)
    except (CodecError, ProgramError) as error:
        raise InvalidSpec(str(error)) from None
    try:
        program = check_submitted(program_bytes, distinct, options.recompute)
        distinct -= program.distinct_nodes
        init = check_submitted(init_bytes, distinct, options.recompute) if spec.init_program else None
        distinct -= init.distinct_nodes if init else 0
    except ProgramError as error:
        raise InvalidProgram(str(error)) from None
    if init_bytes and not spec.init_program:
        raise InvalidProgram("the submission has an init program that the spec does not name")
    outline = Outline(program, plan, others)
    try:
        validate_programs(spec, outline, init)
        derived = derive_programs(spec, program, market.noise_replays)
        if derived is not None:
            for data in derived:
                distinct -= check_bytes(data, distinct).distinct_nodes
        require_feature(newest_feature(spec, outline, init, derived, options), rules)
        work = audit_work(derived, market.noise_replays)
        model_fee = 0 if storage is None else price_model(program, init, storage)
        return spec, estimate(spec, outline, init, market, work, carried, options, model_fee)
    except ProgramError as error:
        raise InvalidSpec(str(error)) from None


def count_distinct(args: Submit, market: MarketParameters) -> int:
    """Return the ``distinct_nodes`` of a `SubmitCounted` for a valid submission. Raises `ProgramError`."""
    spec: TaskSpec = decode(args.spec, TaskSpec)
    named = (args.program, args.init_program) if spec.init_program else (args.program,)
    derived = derive_programs(spec, check_bytes(args.program), market.noise_replays)
    return sum(check_bytes(program).distinct_nodes for program in (*named, *(derived or ())))


@PALLET.check
def check(state: State) -> None:
    """Check that escrows are held exactly while tasks live, solvers' locks match, and no task is past its deadline."""
    now = system.CLOCK.get(state)
    queue = [(block, item.task, item.turn) for block, item in TURNS.pending(state)]
    queue += [(block, item.task, item.turn) for block, item in (*LOOKS.pending(state), *RETRIES.pending(state))]
    pending = {task_id for _, task_id, turn in queue if _is_current(state, task_id, turn)}
    is_behind = any(block <= now for block, _, _ in queue)
    for task_id, task in TASKS.items(state):
        held = balances.held(state, task.submitter, escrow_reason(task_id))
        if held != task.escrow or (task.status in LIVE) != (held > 0):
            raise InvariantBroken(f"task {task_id.hex()} is {task.status} with {task.escrow} in escrow, {held} held")
        has_proof = task.status in (PROVED, AUDITING, DISPUTED)  # the proofs pallet checks that lock
        is_locked = workers.locked(state, task.solver, task_id) > 0
        if task.solver and not has_proof and is_locked != (task.status in WITH_SOLVER):
            raise InvariantBroken(f"task {task_id.hex()} is {task.status}, and its solver's lock does not say so")
        if task.deadline and (task_id not in pending or (task.deadline <= now and not is_behind)):
            raise InvariantBroken(f"task {task_id.hex()} is {task.status} past its deadline {task.deadline} at {now}")


def _is_current(state: State, task_id: bytes, turn: int) -> bool:
    task = TASKS.get(state, task_id)
    return task is not None and task.turn == turn
