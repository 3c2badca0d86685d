"""Storing the programs of a plan, each by its own call, ahead of the submission that names them.

A stored program counts as used (`pruning`) for `UNUSED_BLOCKS`, and after that stays only while a task names it. Its
deposit pays for nothing: it bounds how much an account can have stored, and returns with the submission or the expiry.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.deadlines import Cursor, DeadlineQueue
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, system, workers
from solvent.runtime.pallets.tasks.outlines import ProgramFacts, compute_facts
from solvent.runtime.pallets.tasks.programs import (
    check_submitted,
    check_weight,
    count_weighed_bytes,
    put_program,
    weigh_schedules,
)
from solvent.runtime.pallets.tasks.pruning import OLD, add_reference, programs_of, remove_reference
from solvent.runtime.pallets.tasks.spec import segment_count
from solvent.runtime.pallets.tasks.storage import (
    FACTS,
    PALLET,
    PLANS,
    PROGRAMS,
    SEGMENT_OPERATIONS,
    TASKS,
    USES,
    InvalidProgram,
    UnknownProgram,
)
from solvent.runtime.parameters import Parameters
from solvent.runtime.state import Map, State
from solvent.runtime.vm.check import looks_deep
from solvent.runtime.vm.gas import gas_units
from solvent.runtime.vm.plan import StepPlan
from solvent.runtime.weights import CALLS

UNUSED_BLOCKS = 43_200
"""Clock blocks for which a stored program is kept without a task: a day on a live network."""
DEPOSIT_PREFIX = b"program:"


class StoreProgram(Record):
    """Store a program for a plan that is submitted within a day. A deposit is held until then."""

    program: bytes
    """The encoded program of one training step."""
    distinct_nodes: U32
    """The most distinct nodes that it has."""
    recompute: bool
    """Whether the task will have the option ``recompute``, which needs the program's schedule."""


class Depositor(Record):
    """An account that has stored a program."""

    program: Hash
    """The program's root."""
    account: AccountId
    """The account."""


STORED_UNTIL: Map[Depositor, int] = PALLET.map("stored_until", Depositor, U63)
"""A program and an account that stored it -> the clock height until which that keeps the program."""
EXPIRIES: DeadlineQueue[Depositor] = DeadlineQueue(PALLET, "expiries", Depositor)
"""One item for each entry of `STORED_UNTIL`, due at that height or before."""


def deposit_reason(program: bytes) -> bytes:
    """Return the reason under which the deposit for the program with this root is held."""
    return DEPOSIT_PREFIX + program


def compute_deposit(network: Parameters, length: int) -> int:
    """Return the deposit for a program of ``length`` bytes, in units."""
    return network.market.listing_fee + network.fees.per_byte * length


def is_stored(facts: ProgramFacts | None, recompute: bool) -> bool:
    """Return whether a plan can name the program with this entry of `FACTS`, given the task's option ``recompute``."""
    return facts is not None and (facts.is_scheduled or not recompute)


def weigh_storing(args: StoreProgram) -> int:
    """Return the weight of checking and storing a program, in nanoseconds."""
    scheduled = [args.program] if args.recompute and not looks_deep(args.program) else []
    checking = check_weight(count_weighed_bytes(args.program), args.distinct_nodes)
    return CALLS["tasks.store_program"] + checking + weigh_schedules(scheduled)


@PALLET.call(weight=weigh_storing)
def store_program(ctx: Context, origin: AccountId, args: StoreProgram) -> None:
    """Check and store one of a plan's programs. Repeating the call renews its time, and holds no second deposit."""
    try:
        checked = check_submitted(args.program, args.distinct_nodes, args.recompute)
        facts = compute_facts(checked, args.recompute)
    except ProgramError as error:
        raise InvalidProgram(str(error)) from None
    reason = deposit_reason(checked.root)
    if not balances.held(ctx.state, origin, reason):
        balances.hold(ctx, origin, reason, compute_deposit(system.parameters(ctx.state), len(args.program)))

    put_program(ctx.state, args.program)
    if not is_stored(FACTS.get(ctx.state, checked.root), args.recompute):  # another account may need the schedule
        FACTS.put(ctx.state, checked.root, facts)

    depositor = Depositor(program=checked.root, account=origin)
    until = ctx.clock + UNUSED_BLOCKS
    if not STORED_UNTIL.contains(ctx.state, depositor):
        add_reference(ctx.state, checked.root)
        if not _has_queue(ctx.state):
            EXPIRIES.cursor.put(ctx.state, Cursor(block=until, index=0))
        EXPIRIES.schedule(ctx.state, until, depositor)
    STORED_UNTIL.put(ctx.state, depositor, until)


def _has_queue(state: State) -> bool:
    """Return whether a program was ever stored. Until then, `EXPIRIES` does not write to the state."""
    return EXPIRIES.cursor.get(state).block > 0


def require_facts(state: State, plan: StepPlan, recompute: bool) -> tuple[ProgramFacts, ...]:
    """Return the facts of a plan's programs after the first. Raises `UnknownProgram`."""
    found = []
    for index, root in enumerate(plan.programs[1:], 1):
        facts = FACTS.get(state, root)
        if facts is None or not is_stored(facts, recompute):
            problem = "is not stored" if facts is None else "was stored without `recompute`"
            raise UnknownProgram(f"program {index} of the plan, {root.hex()}, {problem}: use `tasks.store_program`")
        found.append(facts)
    return tuple(found)


def refund_deposit(ctx: Context, account: bytes, program: bytes) -> None:
    """Release an account's deposit for a program, if it has one."""
    reason = deposit_reason(program)
    if held := balances.held(ctx.state, account, reason):
        balances.release(ctx, account, reason, held)


@PALLET.on_initialize
def expire_programs(ctx: Context) -> None:
    """Refund the deposits whose time is over, and delete their programs unless something else uses them."""
    if not _has_queue(ctx.state) or OLD.is_under_way(ctx.state):  # a sweep's reference counts are incomplete
        return
    market = workers.parameters(ctx.state)
    for depositor in EXPIRIES.drain(ctx, market.deadlines_per_block, market.deadline_weight):
        ctx.consume(CALLS["tasks.deadline"])
        until = STORED_UNTIL.get(ctx.state, depositor) or 0
        if until > ctx.clock:
            EXPIRIES.schedule(ctx.state, until, depositor)
            continue
        STORED_UNTIL.delete(ctx.state, depositor)
        refund_deposit(ctx, depositor.account, depositor.program)
        remove_reference(ctx.state, depositor.program)


@PALLET.check
def check_stored(state: State) -> None:
    """Check that every deposit will expire, and that stored programs and those of plans are there and counted."""
    queued = {depositor for _, depositor in EXPIRIES.pending(state)}
    for depositor in STORED_UNTIL.keys(state):
        if depositor not in queued or not FACTS.contains(state, depositor.program):
            raise InvariantBroken(f"program {depositor.program.hex()} is stored without an expiry, or is lost")
    for account, reason in balances.HOLDS.keys(state):
        depositor = Depositor(program=reason.removeprefix(DEPOSIT_PREFIX), account=account)
        if reason.startswith(DEPOSIT_PREFIX) and not STORED_UNTIL.contains(state, depositor):
            raise InvariantBroken(f"the deposit of {account.hex()} for {depositor.program.hex()} has no expiry")
    for root in FACTS.keys(state):
        if not PROGRAMS.contains(state, root) or not USES.contains(state, root):
            raise InvariantBroken(f"program {root.hex()} has facts, but is lost or unused")


@PALLET.check
def check_plans(state: State) -> None:
    """Check that a task with a plan has all its programs, and that its segments add up to its gas."""
    if OLD.is_under_way(state):
        return
    used = set()
    for task_id, operations in SEGMENT_OPERATIONS.items(state):
        task = TASKS.get(state, task_id)
        if task is None or not PLANS.contains(state, task.spec.program):
            raise InvariantBroken(f"task {task_id.hex()} or its plan is lost")
        used.add(task.spec.program)
        for root in programs_of(state, task_id, task.spec):
            if not USES.contains(state, root) or not (PROGRAMS.contains(state, root) or root == task.spec.program):
                raise InvariantBroken(f"program {root.hex()} of task {task_id.hex()} is lost or uncounted")
        gas = gas_units(task.estimate.init_gas.gas) + gas_units(sum(operations))
        if len(operations) != segment_count(task.spec) - 1 or gas != task.estimate.gas:
            raise InvariantBroken(f"the segments of task {task_id.hex()} have {gas} gas, not {task.estimate.gas}")
    if used != set(PLANS.keys(state)):
        raise InvariantBroken("a plan is stored that no task names")
