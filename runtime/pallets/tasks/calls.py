"""What submitters and solvers may do with a task, and the pallet's invariants."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, decode, replace
from solvent.runtime.errors import CodecError, ProgramError
from solvent.runtime.market_parameters import PARTS, MarketParameters, parts_of
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, blobs, groups, system, workers
from solvent.runtime.pallets.tasks.assignment import is_being_drawn, require_room, weigh_lot
from solvent.runtime.pallets.tasks.duties import TRAIN
from solvent.runtime.pallets.tasks.flow import (
    enter_pool,
    finish,
    pass_on,
    put_task,
    require_status,
    require_task,
    seek_profile,
)
from solvent.runtime.pallets.tasks.forgetting import use_programs
from solvent.runtime.pallets.tasks.keeping import require_keepable
from solvent.runtime.pallets.tasks.money import escrow_reason, fee_of, pay
from solvent.runtime.pallets.tasks.needs import newest_part, note_needs, require_rules
from solvent.runtime.pallets.tasks.pricing import FETCHED_BYTES, Estimate, carried_bytes, estimate, scalar_bytes
from solvent.runtime.pallets.tasks.programs import check_bytes, check_weight, put_program
from solvent.runtime.pallets.tasks.reserves import note_reserves
from solvent.runtime.pallets.tasks.spec import TOLERANT, TaskSpec, task_id, validate_bounds, validate_programs
from solvent.runtime.pallets.tasks.stacking import check_start
from solvent.runtime.pallets.tasks.storage import (
    ASSIGNED,
    AUDIT_PROGRAMS,
    CANCELLED,
    LIVE,
    LOOKS,
    PALLET,
    POOLED,
    PROFILING,
    PROGRESS,
    RETRIES,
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
from solvent.runtime.pallets.tasks.storage import PROGRAMS as PROGRAMS
from solvent.runtime.pallets.tasks.terms import keep_terms
from solvent.runtime.pallets.tasks.tolerance import (
    DERIVED_BYTES,
    DERIVED_NODES,
    DERIVED_SLACK,
    audit_work,
    derive_programs,
)
from solvent.runtime.state import State
from solvent.runtime.vm.check import bound_distinct
from solvent.runtime.vm.program import MAX_NODES, MAX_PROGRAM_BYTES
from solvent.runtime.weights import CALLS

MAXIMUM_SPEC_BYTES = 64 * 1024


class Submit(Record):
    """A task: canonical bytes of its `TaskSpec`, of its training program, and of its init program, if any. ``start``
    has the roots of the tensors that it starts from, those of its base or its submitter's own, sorted by their
    names."""

    spec: bytes
    program: bytes
    init_program: bytes
    start: tuple[Hash, ...]


class PlaceData(Record):
    """Have holders keep the task's samples, a blob of ``data_size`` bytes, its step scalars, and the tensors that it
    starts from, until it is over."""

    task: Hash
    data_size: U63


class Accept(Record):
    """Take the assignment: the training time starts."""

    task: Hash


class Decline(Record):
    """Turn an assignment down."""

    task: Hash


class Heartbeat(Record):
    """Steps done so far, and the latest loss as the bits of an f32."""

    task: Hash
    step: U63
    loss_bits: U32


class Cancel(Record):
    """Withdraw a task that no solver has accepted."""

    task: Hash


class SubmitCounted(Record):
    """A task of which most nodes are alike, as in models of many equal layers. ``distinct_nodes`` is how many are not
    in all its programs together (`count_distinct`). They are most of what a submission costs, so that this one weighs
    less; it fails where there are more."""

    submission: Submit
    distinct_nodes: U32


def weigh_submission(args: Submit, distinct: int | None = None) -> int:
    """Checking every program that the chain will keep. What a tolerant task derives is bounded by the length of its
    training program; a spec of another mode that happens to hold the word pays for it, too."""
    length = len(args.program) + len(args.init_program)
    if _may_derive(args):
        length += DERIVED_BYTES * len(args.program) + DERIVED_SLACK
    tensors = CALLS["tasks.submit.tensor"] * len(args.start)
    return CALLS["tasks.submit"] + check_weight(length, most_distinct(args) if distinct is None else distinct) + tensors


def most_distinct(args: Submit) -> int:
    """The distinct nodes that a submission pays for which does not count them: as if no two were alike."""
    training = bound_distinct(args.program)
    derived = DERIVED_NODES * (training + 1) if _may_derive(args) else 0
    return training + bound_distinct(args.init_program) + derived


def _may_derive(args: Submit) -> bool:
    return TOLERANT.encode() in args.spec


def weigh_counted(args: SubmitCounted) -> int:
    return weigh_submission(args.submission, args.distinct_nodes)


@PALLET.call(weight=weigh_submission)
def submit(ctx: Context, origin: AccountId, args: Submit) -> None:
    """Check and price a task, hold its escrow, and put it into the pool; a tolerant one is profiled first."""
    enter(ctx, origin, args, most_distinct(args))


@PALLET.call(weight=weigh_counted)
def submit_counted(ctx: Context, origin: AccountId, args: SubmitCounted) -> None:
    """The same, where most nodes are alike."""
    enter(ctx, origin, args.submission, args.distinct_nodes)


def enter(ctx: Context, origin: AccountId, args: Submit, distinct: int) -> bytes:
    """Put a new task into its line; returns its id."""
    network, rules = system.parameters(ctx.state), system.RUNTIME_VERSION.get(ctx.state)
    market, carried = network.market, carried_bytes(network.block)
    spec, priced = validate_submission(args.spec, args.program, args.init_program, market, rules, distinct, carried)
    name = task_id(spec)
    if TASKS.contains(ctx.state, name):
        raise DuplicateTask(f"task {name.hex()}")
    require_room(ctx)
    if spec.base:
        groups.require_reader(ctx, spec.base, origin)
    program, init = check_bytes(args.program), check_bytes(args.init_program) if spec.init_program else None
    require_keepable(spec, program, network.blobs)
    note_reserves(ctx.state, spec, priced, program)
    start = check_start(ctx.state, spec, init or program, args.start)
    balances.hold(ctx, origin, escrow_reason(name), priced.escrow)
    put_program(ctx.state, args.program)
    if start:
        STARTS.put(ctx.state, name, start)
    if spec.init_program:
        put_program(ctx.state, args.init_program)
    derived = derive_programs(spec, program, market.noise_replays)
    if derived is not None:
        AUDIT_PROGRAMS.put(ctx.state, name, derived.roots)
        for data in derived:
            put_program(ctx.state, data)
    use_programs(ctx.state, name, spec)
    keep_terms(ctx.state, name)
    note_needs(ctx.state, spec, program, init, derived)
    fees = (priced.solver_fee, priced.verifier_fee, priced.treasury_fee, priced.escrow)
    ctx.deposit(Submitted(name, origin, priced.gas, *fees))
    if spec.base:
        ctx.deposit(Continued(spec.base, name, origin))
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
    (seek_profile if spec.mode == TOLERANT else enter_pool)(ctx, task, "submitted")
    return name


def start_items(state: State, task: bytes) -> tuple[blobs.Item, ...]:
    """The blobs of the state that a task starts from: its tensors, or one that only its readers can open."""
    readers = groups.READERS.get(state, task)
    return (STARTS.get(state, task) or ()) if readers is None else readers.start


def _weigh_placement(state: State, args: PlaceData) -> int:
    """Going through the tensors that the task starts from."""
    return CALLS["tasks.submit.tensor"] * len(STARTS.get(state, args.task) or ())


@PALLET.call(weight=CALLS["tasks.place_data"], load=_weigh_placement)
def place_data(ctx: Context, origin: AccountId, args: PlaceData) -> None:
    """Place what workers will need. Where the network asks for availability, no worker is drawn before; anew where too
    many holders were found not to hold it."""
    task = require_task(ctx.state, args.task)
    if origin != task.submitter:
        raise NotTheSubmitter(f"task {args.task.hex()} is another account's")
    require_status(task, PROFILING, POOLED)
    table = scalar_bytes(task.spec)
    given = (blobs.Item(task.spec.data_blob, args.data_size), blobs.Item(task.spec.scalars_blob, table))
    items = (*given, *start_items(ctx.state, args.task))
    blobs.open_placement(ctx, args.task, origin, tuple(item for item in items if item.size))


def awaits_solver(status: str) -> Callable[[State, bytes, Any], bool]:
    """Whether a task of that status waits for this account, its solver. It loses a part of its lock with the time, so
    it may use the reserved share of a block: else an account that fills the rest could make all solvers late."""

    def is_awaited(state: State, origin: bytes, args: Any) -> bool:
        task = TASKS.get(state, args.task)
        return task is not None and task.status == status and task.solver == origin

    return is_awaited


@PALLET.call(weight=CALLS["tasks.accept"], operational=awaits_solver(ASSIGNED))
def accept(ctx: Context, origin: AccountId, args: Accept) -> None:
    """Start to train."""
    task = require_task(ctx.state, args.task)
    require_status(task, ASSIGNED)
    require_solver(task, origin)
    deadline = ctx.clock + max(task.spec.training_blocks, task.estimate.training_blocks)
    put_task(ctx.state, replace(task, status=TRAINING), deadline)
    ctx.deposit(Accepted(args.task, origin, deadline))


@PALLET.call(weight=CALLS["tasks.decline"], operational=awaits_solver(ASSIGNED))
def decline(ctx: Context, origin: AccountId, args: Decline) -> None:
    """Turn an assignment down, for nothing: who cannot get the data, or has no room for them, cannot help it.

    To ask for less than the work costs and then to choose among the jobs gains nothing, since the price of a job does
    not depend on the own ask: it is drawn for those that it wants with its true ask, too.
    """
    task = require_task(ctx.state, args.task)
    require_status(task, ASSIGNED)
    require_solver(task, origin)
    pass_on(ctx, task, "declined")


@PALLET.call(weight=CALLS["tasks.heartbeat"])
def heartbeat(ctx: Context, origin: AccountId, args: Heartbeat) -> None:
    """Tell how far training is. It proves nothing and decides nothing; people watch it."""
    task = require_task(ctx.state, args.task)
    require_status(task, TRAINING)
    require_solver(task, origin)
    before = PROGRESS.get(ctx.state, args.task)
    if args.step > task.spec.steps or (before is not None and args.step < before.step):
        raise BadProgress(f"step {args.step} of {task.spec.steps}, after step {before.step if before else 0}")
    PROGRESS.put(ctx.state, args.task, Progress(args.step, args.loss_bits, ctx.number))
    ctx.deposit(Progressed(args.task, args.step, args.loss_bits))


@PALLET.call(weight=CALLS["tasks.cancel"], load=lambda state, args: weigh_lot(state, args.task))
def cancel(ctx: Context, origin: AccountId, args: Cancel) -> None:
    """Take a task back, less the listing fee. While a verifier profiles it or once a solver trains it is too late:
    their work would go unpaid. A solver that is turned away has the part of its fee that it would lose by backing out:
    else a submitter could submit the same again and again until a friend is drawn."""
    task = require_task(ctx.state, args.task)
    if origin != task.submitter:
        raise NotTheSubmitter(f"task {args.task.hex()} is another account's")
    require_status(task, PROFILING, POOLED, ASSIGNED)
    if task.status == PROFILING and not task.deadline:
        raise WrongStatus("a verifier profiles the task now: withdraw it once that is over")
    if is_being_drawn(ctx, args.task, task):
        raise WrongStatus("the lot for the task's solver has fallen: withdraw it once that one is named")
    if task.status == ASSIGNED:
        parts = min(TRAIN.parts(workers.parameters(ctx.state)), PARTS)
        task = pay(ctx, task, task.solver, workers.SOLVER, parts_of(fee_of(task, task.solver), parts))
    _, refund = finish(ctx, task, CANCELLED)
    ctx.deposit(Cancelled(args.task, refund))


def require_solver(task: Task, origin: bytes) -> None:
    """Raises `NotTheSolver` unless ``origin`` is the solver of the task."""
    if origin != task.solver:
        raise NotTheSolver("the task is assigned to another account")


def validate_submission(
    spec_bytes: bytes,
    program_bytes: bytes,
    init_bytes: bytes,
    market: MarketParameters,
    rules: int = system.RULES_VERSION,
    distinct: int = 5 * MAX_NODES,
    carried: int = FETCHED_BYTES,
) -> tuple[TaskSpec, Estimate]:
    """The spec and the price behind a submission to a chain that runs this version of the rules. Raises `InvalidSpec`
    or `InvalidProgram`, also where its programs have more than ``distinct`` distinct nodes together; reads no state.
    ``carried`` is what workers move in a block there (`carried_bytes`), which times follow from, not money.

    Submission and the RPC's ``tasks_estimate`` both answer from here, so they can never differ.
    """
    try:
        spec: TaskSpec = decode(spec_bytes, TaskSpec, max_bytes=MAXIMUM_SPEC_BYTES)
        validate_bounds(spec, market)
    except (CodecError, ProgramError) as error:
        raise InvalidSpec(str(error)) from None
    try:
        if max(len(program_bytes), len(init_bytes)) > MAX_PROGRAM_BYTES:
            raise ProgramError(f"a program of more than {MAX_PROGRAM_BYTES} bytes")
        program = check_bytes(program_bytes, distinct)
        distinct -= program.distinct_nodes
        init = check_bytes(init_bytes, distinct) if spec.init_program else None
        distinct -= init.distinct_nodes if init else 0
    except ProgramError as error:
        raise InvalidProgram(str(error)) from None
    if init_bytes and not spec.init_program:
        raise InvalidProgram("an init program that the spec does not name")
    try:
        validate_programs(spec, program, init)
        derived = derive_programs(spec, program, market.noise_replays)
        for data in derived or ():
            distinct -= check_bytes(data, distinct).distinct_nodes
        require_rules(newest_part(spec, program, init, derived), rules)
        return spec, estimate(spec, program, init, market, audit_work(derived, market.noise_replays), carried)
    except ProgramError as error:
        raise InvalidSpec(str(error)) from None


def count_distinct(args: Submit, market: MarketParameters) -> int:
    """What a `SubmitCounted` of a valid submission has to say. Raises `ProgramError`."""
    spec: TaskSpec = decode(args.spec, TaskSpec)
    named = (args.program, args.init_program) if spec.init_program else (args.program,)
    derived = derive_programs(spec, check_bytes(args.program), market.noise_replays)
    return sum(check_bytes(one).distinct_nodes for one in (*named, *(derived or ())))


@PALLET.check
def check(state: State) -> None:
    """Escrows are held exactly while tasks live, solvers' locks match, and no task has outlived its deadline."""
    now = system.CLOCK.get(state)
    queue = [(block, item.task, item.turn) for block, item in TURNS.pending(state)]
    queue += [(block, item.task, item.turn) for block, item in (*LOOKS.pending(state), *RETRIES.pending(state))]
    pending = {name for _, name, turn in queue if _is_current(state, name, turn)}
    behind = any(block <= now for block, _, _ in queue)
    for name, task in TASKS.items(state):
        held = balances.held(state, task.submitter, escrow_reason(name))
        if held != task.escrow or (task.status in LIVE) != (held > 0):
            raise InvariantBroken(f"task {name.hex()} is {task.status} with {task.escrow} in escrow, {held} held")
        if (workers.locked(state, task.solver, name) > 0) != (task.status in WITH_SOLVER) and task.solver:
            raise InvariantBroken(f"task {name.hex()} is {task.status}, and its solver's lock does not say so")
        if task.deadline and (name not in pending or (task.deadline <= now and not behind)):
            raise InvariantBroken(f"task {name.hex()} is {task.status} past its deadline {task.deadline} at {now}")


def _is_current(state: State, name: bytes, turn: int) -> bool:
    task = TASKS.get(state, name)
    return task is not None and task.turn == turn
