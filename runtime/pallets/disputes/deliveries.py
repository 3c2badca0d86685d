"""The end of a demand (`demands`): its state is delivered, or its debtor fails.

A debtor fails, and loses its stake, if its time ends without an answer that it served. If the validators report before
then that they found no bytes, it may just have gone offline, so the demand waits for another answer. A committee that
is full or silent decides nothing: the validators are asked until they sign or report, and audits and settlement wait.
The debtor gets the time of those rounds back. So they delay a cheat's failure, but cannot bring an honest worker's.

A solver that fails is not paid. A verifier that fails is replaced, and the proof stands.
"""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import PARTS, parts_of
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, blobs, proofs, system, tasks, treasury, workers
from solvent.runtime.pallets.disputes.demands import (
    DELIVERY_CHARGE,
    POLL_BLOCKS,
    compute_committee_blocks,
    debtor_of,
    demand_reason,
    is_bonded,
    is_final_state,
    is_for_model,
    is_old_duty,
)
from solvent.runtime.pallets.disputes.models import adopt_placement, is_model
from solvent.runtime.pallets.disputes.pruning import prune_demand, schedule_pruning
from solvent.runtime.pallets.disputes.storage import (
    APPEALS,
    DEBTORS,
    DEMAND_DUES,
    DEMANDS,
    PALLET,
    ROUND_ENDS,
    SEALED,
    Demand,
    DemandDue,
    DemandKey,
    StateDelivered,
    StateWithheld,
    VerifierWithheld,
)
from solvent.runtime.pallets.proofs.board import AWAITED, is_doomed
from solvent.runtime.pallets.proofs.debts import add_stall
from solvent.runtime.pallets.proofs.demands import add_time_to_waits
from solvent.runtime.pallets.proofs.storage import DELIVERIES
from solvent.runtime.pallets.workers.consent import has_declared
from solvent.runtime.parameters import week_blocks
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


@PALLET.on_upgrade(8)
def add_the_week(state: State) -> None:
    """Add a week to the open demands, and to the audits and windows that wait for them."""
    week = week_blocks(system.parameters(state))
    for task_id, awaited in list(AWAITED.items(state)):
        add_time_to_waits(state, task_id, week)
        for segment in awaited.segments:
            key = DemandKey(task=task_id, segment=segment)
            demand = DEMANDS.get(state, key)
            assert demand is not None
            DEMANDS.put(state, key, replace(demand, deadline=demand.deadline + week))
            DEMAND_DUES.schedule(state, demand.deadline + week, DemandDue(key=key, placement=demand.placement))
    for solver in list(DELIVERIES.keys(state)):
        DELIVERIES.delete(state, solver)


@PALLET.on_initialize
def process_demands(ctx: Context) -> None:
    """Process the demands that are due: fail unanswered ones, check the placements of answered ones, prune old ones."""
    limits = blobs.parameters(ctx.state)
    for due in DEMAND_DUES.drain(ctx, limits.deadlines_per_block, limits.deadline_weight):
        ctx.consume(CALLS["system.stale"])
        demand = DEMANDS.get(ctx.state, due.key)
        if demand is None or demand.placement != due.placement:
            continue
        status = blobs.status(ctx.state, demand.placement)
        if demand.open and demand.answered and status not in (blobs.FAILED, blobs.PLACED, blobs.LOST):
            _await_placement(ctx, due, demand)
            continue
        ctx.consume(CALLS["disputes.timeout"])
        if not demand.open:
            prune_demand(ctx, due.key, demand)
        elif demand.answered and status != blobs.FAILED:
            _deliver(ctx, due.key, demand)
        elif ctx.clock >= demand.deadline:
            _fail(ctx, due.key, demand)
        elif demand.answered:  # one other check remains, and waits for the deadline
            DEMANDS.put(ctx.state, due.key, replace(demand, answered=False))
            ROUND_ENDS.delete(ctx.state, demand.placement)
        else:  # this is that check, and the deadline has moved
            DEMAND_DUES.schedule(ctx.state, demand.deadline, due)


def _deliver(ctx: Context, key: DemandKey, demand: Demand) -> None:
    """End a demand whose state was placed. A final state can be fetched and checked before the window ends."""
    task = tasks.require_task(ctx.state, key.task)
    items = blobs.ITEMS.get(ctx.state, demand.placement) or ()
    fetching = blobs.compute_time(ctx.state, items) if is_final_state(task, key.segment) else 0
    # What a submitter has put up for its model is a price, not a bond, so all of it is taken.
    charge_parts = PARTS if is_for_model(task, key.segment, demand.demander) else DELIVERY_CHARGE
    _close_demand(ctx, key, demand, charge_parts, fetching)
    proofs.keep_window_open(ctx, key.task, ctx.clock + fetching if fetching else 0)
    adopt_placement(ctx, key, demand.placement)
    proofs.on_state_delivered(ctx, key.task, key.segment, demand.demander)
    ctx.deposit(StateDelivered(task=key.task, segment=key.segment, placement=demand.placement))


def _await_placement(ctx: Context, due: DemandDue, demand: Demand) -> None:
    """Check a placement again later.

    If the validators were asked again, or it has outlasted its committees' time, extend the deadlines of its debtor and
    of all who need the state. A doomed proof waits a week at most for that: its demand then fails, by nobody's fault.
    """
    stalled = _measure_stall(ctx.state, demand.placement)
    items = blobs.ITEMS.get(ctx.state, demand.placement) if stalled or ctx.clock >= demand.deadline else None
    ctx.consume(CALLS["disputes.poll.blob"] * len(items or ()))
    committee_blocks = 0 if items is None else compute_committee_blocks(ctx.state, items)
    is_overdue = items is not None and ctx.clock >= demand.deadline + stalled + committee_blocks
    if stalled or is_overdue:
        ctx.consume(CALLS["disputes.timeout"])
        task_id = due.key.task
        task = tasks.require_task(ctx.state, task_id)
        all_stalled = add_stall(ctx, task_id, debtor_of(ctx.state, task, demand), stalled) if stalled else 0
        has_waited_enough = is_overdue or all_stalled >= week_blocks(system.parameters(ctx.state))
        if has_waited_enough and is_doomed(ctx.state, task_id, task):
            _fail(ctx, due.key, demand)
            return
        deadline = ctx.clock if is_overdue else demand.deadline + stalled
        DEMANDS.put(ctx.state, due.key, replace(demand, deadline=deadline))
        proofs.prolong_wait(ctx, task_id, deadline + committee_blocks)
    DEMAND_DUES.schedule(ctx.state, ctx.clock + POLL_BLOCKS, due)


def _measure_stall(state: State, placement_id: bytes) -> int:
    """Return the blocks of the validators' rounds that have ended undecided since the last check, and note this one."""
    placement = blobs.PLACEMENTS.get(state, placement_id)
    last_end = ROUND_ENDS.get(state, placement_id)
    if placement is None or placement.deadline == last_end or not blobs.asked_validators(state, placement_id):
        return 0
    ROUND_ENDS.put(state, placement_id, placement.deadline)
    return 0 if last_end is None else placement.deadline - last_end


def _fail(ctx: Context, key: DemandKey, demand: Demand) -> None:
    """End a demand that has failed, and record its debtor's loss.

    It loses its stake only if the fault is shown to be its own, and it had agreed to that risk: because every release
    knows that duty, or by declaring a runtime version that has it.
    """
    state = ctx.state
    task = tasks.require_task(ctx.state, key.task)
    is_withheld = not demand.answered or blobs.status(state, demand.placement) == blobs.FAILED
    keeper = DEBTORS.get(state, demand.placement)
    if keeper is not None:
        close_keepers_demand(ctx, key, demand)
        if is_withheld:
            ctx.deposit(VerifierWithheld(task=key.task, segment=key.segment, verifier=keeper))
            proofs.on_keeper_failed(ctx, key.task, keeper, key.segment, demand.demander, by_silence=True)
        return
    is_known = is_old_duty(blobs.parameters(state).receipts, task, key.segment)
    has_agreed = is_known or has_declared(state, task.solver, workers.SOLVER, task.since)
    is_reported = bool(blobs.asked_validators(state, demand.placement))
    is_fault = has_agreed and is_withheld and (is_reported or not demand.answered)
    # Nobody earns from silence. But if a dispute refutes the solver too, a verifier or a bonded demander shares.
    has_bond = is_bonded(state, demand) and not is_for_model(task, key.segment, demand.demander)
    is_rewarded = is_fault and (demand.by_verifier or has_bond)
    _close_demand(ctx, key, demand, charge_parts=0)
    ctx.deposit(StateWithheld(task=key.task, segment=key.segment, solver=task.solver, demander=demand.demander))
    if is_rewarded:
        proofs.on_state_withheld(ctx, key.task, key.segment, demand.demander)
    else:
        proofs.on_demand_failed(ctx, key.task, key.segment, demand.demander, is_fault)


def close_keepers_demand(ctx: Context, key: DemandKey, demand: Demand) -> None:
    """Close a demand that a verifier has not met. It costs the demander no more, and does the solver no harm."""
    _close_demand(ctx, key, demand, charge_parts=0)
    proofs.on_state_delivered(ctx, key.task, key.segment, demand.demander)


def _upload_cost(state: State, demand: Demand) -> int:
    """Return a delivery's cost to its debtor: one seat's pay, for the upload."""
    placement = blobs.PLACEMENTS.get(state, demand.placement)
    return placement.pay if placement else 0


def _close_demand(ctx: Context, key: DemandKey, demand: Demand, charge_parts: int, fetching: int = 0) -> None:
    """Close a demand, and take ``charge_parts`` parts per billion of its bond.

    The rest is refunded, and so is the holders' pay if there was no answer. ``fetching`` is for `proofs.end_delivery`.
    """
    DEMANDS.put(ctx.state, key, replace(demand, open=False))
    ROUND_ENDS.delete(ctx.state, demand.placement)
    schedule_pruning(ctx, key, demand)
    debtor = debtor_of(ctx.state, tasks.require_task(ctx.state, key.task), demand)
    proofs.end_delivery(ctx, key.task, debtor, key.segment, fetching)
    demander = demand.demander
    reason = demand_reason(demand.placement)
    bond = balances.held(ctx.state, demander, reason)
    taken = parts_of(bond, charge_parts)
    repaid = min(taken // 2, _upload_cost(ctx.state, demand)) if taken else 0
    balances.move_held(ctx, demander, reason, debtor, repaid)
    balances.move_held(ctx, demander, reason, treasury.ACCOUNT, taken - repaid)
    balances.release(ctx, demander, reason, bond - taken)
    if not demand.answered:
        APPEALS.delete(ctx.state, demand.placement)
        reason = blobs.pot_reason(demand.placement)
        balances.release(ctx, demander, reason, balances.held(ctx.state, demander, reason))


@PALLET.check
def check_demands(state: State) -> None:
    """Check that every open demand is waited for, and that no encrypted state is stored without a demand."""
    scheduled = {(due.key, due.placement) for _, due in DEMAND_DUES.pending(state)}
    for key, demand in DEMANDS.items(state):
        if not demand.open and balances.held(state, demand.demander, demand_reason(demand.placement)):
            raise InvariantBroken(f"{demand} is over and holds a bond")
        if demand.open and (key, demand.placement) not in scheduled and not is_model(state, key.task, demand.placement):
            raise InvariantBroken(f"nobody waits for {demand}")
    demanded = {demand.placement for _, demand in DEMANDS.items(state)}
    if any(placement not in demanded for placement in (*SEALED.keys(state), *DEBTORS.keys(state))):
        raise InvariantBroken("a sealed state or a debtor is kept for no demand")
    answered = {demand.placement for _, demand in DEMANDS.items(state) if demand.open and demand.answered}
    if not answered.issuperset(ROUND_ENDS.keys(state)):
        raise InvariantBroken("a round of the validators is noted for no answered demand")
