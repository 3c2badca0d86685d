"""Demands for withheld checkpoints: the solver must place a segment's start state with holders, or go unpaid.

Any segment's start may be *demanded* while its proof is at stake. The solver answers with the roots of the state's
tensors, which must hash to the registered checkpoint. A committee of holders or validators then fetches the tensors and
signs (`solvent.runtime.pallets.blobs`). A solver delivers one state after the other (`compute_queue_wait`).

**A solver that fails a demand is not paid** (`_fail`). It fails, and loses its stake, if it does not answer or if the
validators report that it served no bytes. A committee that is full or silent decides nothing: the validators are asked
until they sign or report, and audits and settlement wait. If holders sign and do not serve, a second demand *appeals*
to the validators.

A solver pays the holders once for each state that a verifier drew. A third party gets the states of passed audits for
free: validators hold them unpaid, and it earns no reward if the demand fails. For any other state it pays the holders
itself, and a part of a dispute's bond (`DELIVERY_CHARGE`) on delivery. So nobody can make a solver pay beyond what its
price covers, or profit from free demands. Every demander pays the transaction fee of the answer in advance (`fees`).

**No model, no pay.** The final state can be demanded too. Its submitter posts no dispute bond for that, so that a small
task is protected as well. It pays the holders and `compute_delivery_price`, and earns nothing if the demand fails. Once
the state is placed, the window stays open for as long as a committee had to fetch it: the submitter can still appeal,
or reject a wrong ciphertext.

**A task can leave its frozen tensors out** (`solvent.runtime.pallets.tasks.frozen`). The answer still has all roots,
and those of the frozen tensors must be the start's. The committee gets only the others.

In a private task only its readers can demand, and holders get encrypted states
(`solvent.runtime.pallets.disputes.encrypted_states`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from solvent.runtime.blob_parameters import NO_AVAILABILITY
from solvent.runtime.codec import U32, AccountId, Hash, Record, replace
from solvent.runtime.commitments import state_tree, tensor_bytes
from solvent.runtime.encrypted_tensors import sealed_tensor_bytes
from solvent.runtime.market_parameters import PARTS, parts_of
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import (
    balances,
    blobs,
    groups,
    proofs,
    system,
    tasks,
    transaction_payment,
    treasury,
    workers,
)
from solvent.runtime.pallets.disputes.fees import ROOT_BYTES, compute_receipt_fees
from solvent.runtime.pallets.disputes.models import adopt_placement, is_model, place_model
from solvent.runtime.pallets.disputes.opening import compute_bond, is_at_stake, weigh_segment
from solvent.runtime.pallets.disputes.pruning import prune_demand, schedule_pruning
from solvent.runtime.pallets.disputes.storage import (
    APPEALS,
    DEMAND_DUES,
    DEMANDS,
    DEMANDS_SINCE,
    PALLET,
    SEALED,
    AlreadyDemanded,
    Demand,
    DemandDue,
    DemandKey,
    NotDemanded,
    Sealed,
    StateDelivered,
    StateDemanded,
    StateWithheld,
    WrongState,
    placement_name,
)
from solvent.runtime.pallets.proofs.board import is_doomed
from solvent.runtime.pallets.proofs.demands import compute_queue_wait
from solvent.runtime.pallets.proofs.storage import PLACED_STATES
from solvent.runtime.pallets.tasks import Task, TaskSpec
from solvent.runtime.pallets.tasks.accounting import hold_from_bond, lacks_free_balance
from solvent.runtime.pallets.tasks.duties import PLACE_STATE
from solvent.runtime.pallets.tasks.pricing import carried_bytes
from solvent.runtime.pallets.tasks.reserves import reserves_of
from solvent.runtime.pallets.workers.bonds import can_owe, owe, spendable_at_work
from solvent.runtime.pallets.workers.consent import has_declared
from solvent.runtime.parameters import Parameters
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

BEACON_BLOCKS = 64
"""Time allowed for the draw of a committee, whose beacon must become final first."""
DELIVERY_CHARGE = 50_000_000
"""The parts per billion of its bond that a demander pays when the state is delivered.

The solver gets its costs, up to half, and the treasury the rest. So its accomplices pay too, and it gains nothing by
making others demand.
"""
DEMANDS_VERSION = 4
"""The runtime version from which states can be demanded on networks without holders."""
DEMANDS_CREDIT = PARTS // 2
"""The part of a verifier's credit that its demands may use. The rest is kept for its verdict and its defence."""
SECRET_BYTES = 32
"""A demand with a longer secret is padded, and is an ordinary call."""
POLL_BLOCKS = 4
"""The blocks between two checks of a placement that is under way."""


class DemandState(Record):
    """Demand a state of a task's solver."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that starts from the state; one past the last for the final state."""
    secret: bytes
    """A verifier's secret, which shows that it drew the segment. Anybody else leaves it empty."""


class PlaceState(Record):
    """Answer a demand for a state of a public task."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that starts from the state."""
    tensors: tuple[Hash, ...]
    """The roots of the state's tensors, sorted by name."""


def demand_reason(placement: bytes) -> bytes:
    """Return the hold reason of a demand's bond."""
    return b"demand:" + placement


def may_demand(state: State, origin: bytes, args: DemandState) -> bool:
    """Return whether a demand may use a block's reserved share (`is_at_stake`)."""
    return len(args.secret) <= SECRET_BYTES and is_at_stake(state, args.task, origin)


def weigh_state(state: State, args: DemandState | PlaceState) -> int:
    """Return the weight of listing a state's tensors, and of seating every validator."""
    task = tasks.TASKS.get(state, args.task)
    tensors = 0 if task is None else tasks.weigh_tensors(state, task.spec.program)
    return weigh_segment(state, args.task, segment=1) + tensors + blobs.weigh_validators(state)


def allows_demands(receipts: int, since: int, task: Task, segment: int = 0) -> bool:
    """Return whether a task's states can be demanded or, given a ``segment``, the one that it starts from.

    :param receipts: The number of holders' receipts that the network requires; 0 if it has no holders.
    :param since: The network's `DEMANDS_SINCE`. An attempt that began without the duty to answer ends without it.
    """
    return _is_old_duty(receipts, task, segment) or 0 < since <= task.pooled


def _is_old_duty(receipts: int, task: Task, segment: int) -> bool:
    """Return whether a state could be demanded before `DEMANDS_VERSION`, so that every release knows that duty."""
    return receipts > 0 and (task.spec.mode == tasks.TOLERANT or not _is_final_state(task, segment))


def _is_final_state(task: Task, segment: int) -> bool:
    return segment == tasks.segment_count(task.spec)


def _is_for_model(task: Task, segment: int, demander: bytes) -> bool:
    """Return whether a demand is the submitter's, for the final state."""
    return demander == task.submitter and _is_final_state(task, segment)


def compute_delivery_price(network: Parameters, task: Task, pot: int) -> int:
    """Return what a submitter pays for a final state that is placed on its demand, besides the holders' ``pot``.

    That is `DELIVERY_CHARGE` of a dispute bond, or of a smaller task's fee, and at least the task's listing fee, for
    the delay. Two seats' pay come on top, since half of the price must cover the solver's costs.
    """
    delay = parts_of(min(network.disputes.bond, task.estimate.solver_fee), DELIVERY_CHARGE)
    return max(delay, task.estimate.listing_fee) + 2 * pot // (blobs.COMMITTEES * network.blobs.committee)


@PALLET.on_upgrade(DEMANDS_VERSION)
def allow_demands(state: State) -> None:
    """Allow demands for every task that enters the pool from the next block on."""
    DEMANDS_SINCE.put(state, system.NUMBER.get(state) + 1)


@PALLET.on_upgrade(DEMANDS_VERSION)
def slow_placements(state: State) -> None:
    """Let placements assume no more bandwidth than all other deadlines do, unless the network has chosen its own."""
    network = system.PARAMETERS.get(state)
    if network.blobs.bytes_per_block == NO_AVAILABILITY.bytes_per_block:
        speed = min(network.blobs.bytes_per_block, carried_bytes(network.block))
        system.PARAMETERS.put(state, replace(network, blobs=replace(network.blobs, bytes_per_block=speed)))


@PALLET.call(weight=CALLS["disputes.demand_state"], operational=may_demand, load=weigh_state)
def demand_state(ctx: Context, origin: AccountId, args: DemandState) -> None:
    """Demand a state of its solver.

    The demander pays the answer's fee. A bond and the holders' pay are held too, unless its own audit needs the state,
    or the state is free in the challenge window (`list_audited_states`). For the final state, the submitter pays a
    price instead of that bond. If somebody else's demand is open, a verifier only gets the time to wait for it.
    """
    groups.require_reader(ctx, args.task, origin)
    key = DemandKey(task=args.task, segment=args.segment)
    task = tasks.require_task(ctx.state, args.task)
    if not allows_demands(blobs.parameters(ctx.state).receipts, DEMANDS_SINCE.get(ctx.state), task, args.segment):
        raise blobs.AvailabilityOff("this attempt began before such a state could be demanded on this network")
    stored = DEMANDS.get(ctx.state, key)
    earlier = stored if stored is not None and stored.attempt == task.attempt else None
    tensors = state_items(ctx, task.spec, None, groups.is_private(ctx.state, args.task))
    items = _omit_frozen(ctx.state, key, tensors)
    blobs.require_size(ctx.state, items)
    committee_blocks = _committee_blocks(ctx.state, items)

    # Within an attempt, a state is demanded again only as an appeal, or if its placement was lost.
    is_appeal = earlier is not None and _can_appeal(ctx.state, earlier)
    if earlier is not None and not is_appeal and (earlier.open or not _is_lost(ctx.state, earlier)):
        can_wait = earlier.open and origin != earlier.demander
        until = earlier.deadline + committee_blocks
        if can_wait and proofs.on_state_awaited(ctx, args.task, args.segment, origin, args.secret, until):
            return
        raise AlreadyDemanded(f"segment {args.segment} was demanded, by {earlier.demander.hex()}")

    # Set the solver's deadline, and count the demand on the board.
    answer_blocks = PLACE_STATE.blocks(system.parameters(ctx.state))
    transfer_blocks = blobs.transfer_time(ctx.state, items)
    queue_blocks = compute_queue_wait(ctx, args.task, task.solver, transfer_blocks)
    deadline = ctx.clock + queue_blocks + answer_blocks
    until = deadline + committee_blocks
    _, _, by_verifier = proofs.on_state_demanded(ctx, args.task, args.segment, origin, args.secret, until)
    number = stored.number + 1 if stored is not None else 0
    if stored is not None:
        SEALED.delete(ctx.state, stored.placement)
    placement = placement_name(key, task.attempt, number)

    # Charge the demander.
    _, _, board = proofs.require_board(ctx.state, args.task)
    is_free = not by_verifier and args.segment in proofs.list_audited_states(task.spec, board)
    asks_validators = is_free or is_appeal or not blobs.is_on(ctx.state)
    _pay_for_answer(ctx, origin, args, tensors, asks_validators)
    if not by_verifier and not is_free:
        _hold_costs(ctx, task, args.segment, origin, placement, blobs.compute_pot(ctx.state, items))
    if is_appeal:
        APPEALS.put(ctx.state, placement, True)

    # Keep the challenge window open while the demander waits.
    delivery_blocks = BEACON_BLOCKS + transfer_blocks
    allowance = queue_blocks + delivery_blocks + (answer_blocks + committee_blocks) * (1 if earlier is None else 2)
    proofs.queue_delivery(ctx, args.task, delivery_blocks, args.segment, allowance)
    if is_appeal:  # the first delivery may have used up the pause that the allowance grants
        proofs.keep_window_open(ctx, args.task, until + task.estimate.challenge_blocks)
    if _is_final_state(task, args.segment):
        proofs.keep_window_open(ctx, args.task, until + blobs.compute_time(ctx.state, items))

    demand = Demand(
        attempt=task.attempt,
        number=number,
        demander=origin,
        by_verifier=by_verifier,
        placement=placement,
        deadline=deadline,
        answered=False,
        open=True,
    )
    DEMANDS.put(ctx.state, key, demand)
    DEMAND_DUES.schedule(ctx.state, deadline, DemandDue(key=key, placement=placement))
    ctx.deposit(
        StateDemanded(task=args.task, segment=args.segment, demander=origin, by_verifier=by_verifier, deadline=deadline)
    )


def _pay_for_answer(
    ctx: Context, demander: bytes, args: DemandState, items: Sequence[blobs.Item], asks_validators: bool
) -> None:
    """Make a demander pay for the solver's answer and the validators' receipts. A verifier can put that on its tab."""
    roots = len(items) * (2 if groups.is_private(ctx.state, args.task) else 1)
    weight = weigh_answer([item.root for item in items]) + weigh_state(ctx.state, args)
    fee = transaction_payment.compute_duty_fee(ctx.state, ROOT_BYTES * roots, weight)
    if asks_validators:
        fee += compute_receipt_fees(ctx.state)
    if spendable_at_work(ctx.state, demander) < fee and can_owe(ctx.state, demander, args.task, fee, DEMANDS_CREDIT):
        owe(ctx.state, demander, args.task, fee)
    else:
        transaction_payment.prepay(ctx, demander, args.task, fee)


def _hold_costs(ctx: Context, task: Task, segment: int, demander: bytes, placement: bytes, holders_pay: int) -> None:
    """Hold the holders' pay for a demand, and its bond or, from a submitter that demands its model, its price."""
    price = compute_delivery_price(system.parameters(ctx.state), task, holders_pay)
    bond = price if _is_for_model(task, segment, demander) else compute_bond(ctx.state, 0)
    balances.hold(ctx, demander, blobs.pot_reason(placement), holders_pay)
    balances.hold(ctx, demander, demand_reason(placement), bond)


def _committee_blocks(state: State, items: Sequence[blobs.Item]) -> int:
    """Return the blocks from an answer to the end of its demand, if no round is repeated or delayed."""
    return blobs.COMMITTEES * (blobs.compute_time(state, items) + BEACON_BLOCKS) + POLL_BLOCKS


def _can_appeal(state: State, demand: Demand) -> bool:
    """Return whether a demand ended with receipts of holders, who may be the solver's accomplices and serve nobody."""
    is_placed = not demand.open and blobs.status(state, demand.placement) == blobs.PLACED
    return is_placed and not blobs.asked_validators(state, demand.placement)


def _is_lost(state: State, demand: Demand) -> bool:
    return blobs.status(state, demand.placement) == blobs.LOST


def _is_bonded(state: State, demand: Demand) -> bool:
    """Return whether an open demand is at its demander's own cost."""
    reasons = (demand_reason(demand.placement), blobs.pot_reason(demand.placement))
    return any(balances.held(state, demand.demander, reason) for reason in reasons)


def weigh_answer(tensors: Sequence[bytes]) -> int:
    """Return the weight of answering a demand with these tensor roots, in nanoseconds."""
    return CALLS["disputes.place_state"] + CALLS["disputes.place_state.tensor"] * len(tensors)


def _weigh_place(args: PlaceState) -> int:
    return weigh_answer(args.tensors)


def may_place(state: State, origin: bytes, args: Any) -> bool:
    """Return whether an answer is the solver's, to an open demand. It is then free and operational."""
    task = tasks.TASKS.get(state, args.task)
    demand = DEMANDS.get(state, DemandKey(task=args.task, segment=args.segment))
    return task is not None and origin == task.solver and demand is not None and demand.open and not demand.answered


@PALLET.call(weight=_weigh_place, operational=may_place, load=weigh_state, free=may_place)
def place_state(ctx: Context, origin: AccountId, args: PlaceState) -> None:
    """Answer a demand: the state goes to a committee."""
    groups.require_form(ctx.state, args.task, sealed=False)
    answer(ctx, origin, DemandKey(task=args.task, segment=args.segment), args.tensors)


def answer(
    ctx: Context,
    origin: bytes,
    key: DemandKey,
    tensors: Sequence[bytes],
    sealed: Sequence[bytes] = (),
    public: bytes = b"",
) -> None:
    """Check that a solver's ``tensors`` hash to the demanded checkpoint, and ask a committee to store them.

    In a private task, it stores the blobs ``sealed`` instead, which are encrypted with the secret of key ``public``.
    """
    task, proof, _ = proofs.require_board(ctx.state, key.task)
    tasks.require_solver(task, origin)
    demand = DEMANDS.get(ctx.state, key)
    if demand is None or demand.attempt != task.attempt or demand.answered or not demand.open:
        raise NotDemanded(f"nobody waits for the state before segment {key.segment}")
    items = _omit_frozen(ctx.state, key, state_items(ctx, task.spec, tensors))
    if _state_root(ctx, task.spec, tensors) != proof.checkpoints[key.segment - 1]:
        raise WrongState(f"these tensors are not those of the checkpoint before segment {key.segment}")
    _require_unchanged(ctx.state, key, tensors)
    if public:
        items = _omit_frozen(ctx.state, key, state_items(ctx, task.spec, sealed, is_sealed=True))
        SEALED.put(ctx.state, demand.placement, Sealed(tensors=tuple(tensors), public=public))
    if is_model(ctx.state, key.task, demand.placement):
        place_model(ctx, key, demand, items)
        return
    payer = _hold_committee_pay(ctx, task, key, demand, blobs.compute_pot(ctx.state, items))
    to_holders = payer is not None and blobs.is_on(ctx.state) and not APPEALS.contains(ctx.state, demand.placement)
    APPEALS.delete(ctx.state, demand.placement)
    blobs.open_state(ctx, demand.placement, payer or origin, items, to_holders)
    proofs.note_placed_state(ctx, key.task, demand.placement)
    DEMANDS.put(ctx.state, key, replace(demand, answered=True))
    DEMAND_DUES.schedule(ctx.state, ctx.clock + POLL_BLOCKS, DemandDue(key=key, placement=demand.placement))


def _omit_frozen(state: State, key: DemandKey, tensors: tuple[blobs.Item, ...]) -> tuple[blobs.Item, ...]:
    """Return those of a state's tensors that a demand places."""
    frozen = tasks.list_frozen_roots(state, key.task, key.segment)
    if not frozen:
        return tensors
    return tuple(tensor for tensor, frozen_root in zip(tensors, frozen, strict=True) if not frozen_root)


def _require_unchanged(state: State, key: DemandKey, roots: Sequence[bytes]) -> None:
    """Raise `WrongState` unless each tensor that is not placed is the start's. Nobody could get any other."""
    for index, frozen_root in enumerate(tasks.list_frozen_roots(state, key.task, key.segment)):
        if frozen_root and roots[index] != frozen_root:
            raise WrongState(
                f"tensor {index} is frozen with root {frozen_root.hex()}, and the checkpoint before segment "
                f"{key.segment} has {roots[index].hex()}"
            )


def _hold_committee_pay(ctx: Context, task: Task, key: DemandKey, demand: Demand, pay: int) -> bytes | None:
    """Hold the committee's pay, and return its payer; None if validators hold the state unpaid.

    The solver pays only what its price covers: once for each state, and in total at most the amount that the task
    reserved for demands (`Reserves.demands`).
    """
    if not demand.by_verifier:  # nobody earns from a free demand
        return demand.demander if _is_bonded(ctx.state, demand) else None
    earlier = placement_name(key, demand.attempt, demand.number - 1) if demand.number else None
    if earlier is not None and blobs.status(ctx.state, earlier):
        return blobs.charge_defaulter(ctx, earlier, demand.placement)
    placed = len(PLACED_STATES.get(ctx.state, key.task) or ())
    if not blobs.is_on(ctx.state) or (placed + 1) * pay > reserves_of(ctx.state, task).demands:
        return None
    if lacks_free_balance(ctx.state, task.solver, pay):
        hold_from_bond(ctx, task, task.solver, blobs.pot_reason(demand.placement), pay)
    else:
        balances.hold(ctx, task.solver, blobs.pot_reason(demand.placement), pay)
    return task.solver


def state_items(
    ctx: Context, spec: TaskSpec, roots: Sequence[bytes] | None, is_sealed: bool = False
) -> tuple[blobs.Item, ...]:
    """Return a state's tensors as placement items, sorted by name, with zero roots if only sizes matter.

    Raises `WrongState` if the number of roots is wrong.
    """
    entries = tasks.checked_program(ctx, spec.program).state
    if roots is not None and len(roots) != len(entries):
        raise WrongState(f"{len(roots)} tensors; the state has {len(entries)}")
    given = roots if roots is not None else (bytes(32),) * len(entries)
    plain_sizes = (tensor_bytes(tensor_type.dtype, tensor_type.shape) for _, _, tensor_type in entries)
    sizes = map(sealed_tensor_bytes, plain_sizes) if is_sealed else plain_sizes
    return tuple(blobs.Item(root=root, size=size) for root, size in zip(given, sizes, strict=True))


def _state_root(ctx: Context, spec: TaskSpec, roots: Sequence[bytes]) -> bytes:
    entries = tasks.checked_program(ctx, spec.program).state
    named = (
        (name, tensor_type.dtype, tensor_type.shape, root)
        for (name, _, tensor_type), root in zip(entries, roots, strict=True)
    )
    return state_tree(named).root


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
        elif not demand.answered or status == blobs.FAILED:
            _fail(ctx, due.key, demand)
        else:
            _deliver(ctx, due.key, demand)


def _deliver(ctx: Context, key: DemandKey, demand: Demand) -> None:
    """End a demand whose state was placed. A final state can be fetched and checked before the window ends."""
    task = tasks.require_task(ctx.state, key.task)
    items = blobs.ITEMS.get(ctx.state, demand.placement) or ()
    fetching = blobs.compute_time(ctx.state, items) if _is_final_state(task, key.segment) else 0
    # What a submitter has put up for its model is a price, not a bond, so all of it is taken.
    charge_parts = PARTS if _is_for_model(task, key.segment, demand.demander) else DELIVERY_CHARGE
    _close_demand(ctx, key, demand, charge_parts, fetching)
    proofs.keep_window_open(ctx, key.task, ctx.clock + fetching if fetching else 0)
    adopt_placement(ctx, key, demand.placement)
    proofs.on_state_delivered(ctx, key.task, key.segment, demand.demander)
    ctx.deposit(StateDelivered(task=key.task, segment=key.segment, placement=demand.placement))


def _await_placement(ctx: Context, due: DemandDue, demand: Demand) -> None:
    """Check a placement again later.

    If it has outlasted its committees' time, as when validators are asked again, extend the deadlines of all who need
    the state. If the proof is doomed by then, fail the demand instead.
    """
    items = blobs.ITEMS.get(ctx.state, demand.placement) if ctx.clock >= demand.deadline else None
    committee_blocks = 0 if items is None else _committee_blocks(ctx.state, items)
    if items is not None and ctx.clock >= demand.deadline + committee_blocks:
        ctx.consume(CALLS["disputes.timeout"])
        if is_doomed(ctx.state, due.key.task, tasks.require_task(ctx.state, due.key.task)):
            _fail(ctx, due.key, demand)
            return
        DEMANDS.put(ctx.state, due.key, replace(demand, deadline=ctx.clock))
        proofs.prolong_wait(ctx, due.key.task, ctx.clock + committee_blocks)
    DEMAND_DUES.schedule(ctx.state, ctx.clock + POLL_BLOCKS, due)


def _fail(ctx: Context, key: DemandKey, demand: Demand) -> None:
    """Doom the proof of a solver that failed a demand.

    It loses its stake only if the fault is shown to be its own, and it had agreed to that risk: because every release
    knows that duty, or by declaring a runtime version that has it.
    """
    state = ctx.state
    task = tasks.require_task(ctx.state, key.task)
    is_known = _is_old_duty(blobs.parameters(state).receipts, task, key.segment)
    has_agreed = is_known or has_declared(state, task.solver, workers.SOLVER, task.since)
    is_failed = blobs.status(state, demand.placement) == blobs.FAILED
    is_reported = is_failed and bool(blobs.asked_validators(state, demand.placement))
    is_fault = has_agreed and (is_reported or not demand.answered)
    # Only a verifier, or a demander that risked a bond, is rewarded. So nobody profits from free demands.
    has_bond = _is_bonded(state, demand) and not _is_for_model(task, key.segment, demand.demander)
    is_rewarded = is_fault and (demand.by_verifier or has_bond)
    _close_demand(ctx, key, demand, charge_parts=0)
    ctx.deposit(StateWithheld(task=key.task, segment=key.segment, solver=task.solver, demander=demand.demander))
    if is_rewarded:
        proofs.on_state_withheld(ctx, key.task, key.segment, demand.demander)
    else:
        proofs.on_demand_failed(ctx, key.task, key.segment, demand.demander, is_fault)


def _upload_cost(state: State, demand: Demand) -> int:
    """Return a delivery's cost to its solver: one seat's pay, for the upload."""
    placement = blobs.PLACEMENTS.get(state, demand.placement)
    return placement.pay if placement else 0


def _close_demand(ctx: Context, key: DemandKey, demand: Demand, charge_parts: int, fetching: int = 0) -> None:
    """Close a demand, and take ``charge_parts`` parts per billion of its bond.

    The rest is refunded, and so is the holders' pay if there was no answer. ``fetching`` is for `proofs.end_delivery`.
    """
    DEMANDS.put(ctx.state, key, replace(demand, open=False))
    schedule_pruning(ctx, key, demand)
    proofs.end_delivery(ctx, key.task, key.segment, fetching)
    demander = demand.demander
    reason = demand_reason(demand.placement)
    bond = balances.held(ctx.state, demander, reason)
    taken = parts_of(bond, charge_parts)
    repaid = min(taken // 2, _upload_cost(ctx.state, demand)) if taken else 0
    balances.move_held(ctx, demander, reason, tasks.require_task(ctx.state, key.task).solver, repaid)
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
    if any(placement not in demanded for placement in SEALED.keys(state)):
        raise InvariantBroken("a sealed state is kept that nobody has demanded")
