"""Demands for withheld checkpoints: a worker must place a segment's start state with others, or lose its stake.

A segment's start may be *demanded* while its proof is at stake. Its *debtor* is the solver or, in a full audit, the
verifier that computed it, and has a week (`solvent.runtime.pallets.proofs.debts`). It answers with the roots of the
state's tensors, which must hash to the registered checkpoint. A committee of holders or validators then fetches the
tensors and signs (`solvent.runtime.pallets.blobs`). `deliveries` follows a demand from there to its end. If holders
sign and do not serve, a second demand *appeals* to the validators.

A solver pays the holders once for each state that a verifier drew, and the transaction fees (`fees`). A third party
gets the states of passed audits for the transaction fees alone: validators hold them unpaid. For any other state it
also pays the holders, and a part of a dispute's bond (`DELIVERY_CHARGE`) on delivery.

**The final state** is demanded by the chain (`models`). If its placement is useless, the submitter demands it again for
the transaction fees alone. The submitter of a task from before `tasks.MODELS_SINCE` demands it itself, and pays the
holders and `compute_delivery_price`. Once the state is placed on such a demand, the window stays open for as long as a
committee had to fetch it: the submitter can still appeal, or reject a wrong ciphertext.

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
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import (
    balances,
    blobs,
    groups,
    proofs,
    system,
    tasks,
    transaction_payment,
)
from solvent.runtime.pallets.disputes.fees import ROOT_BYTES, bill_demander, bill_solver, compute_receipt_fees
from solvent.runtime.pallets.disputes.models import is_model, place_model
from solvent.runtime.pallets.disputes.opening import compute_bond, is_at_stake, weigh_segment
from solvent.runtime.pallets.disputes.storage import (
    APPEALS,
    DEBTORS,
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
    StateDemanded,
    WrongState,
    placement_name,
)
from solvent.runtime.pallets.proofs import debts
from solvent.runtime.pallets.proofs.board import owes
from solvent.runtime.pallets.proofs.storage import OPENED, PLACED_STATES, NotOwed, NotTheVerifier
from solvent.runtime.pallets.tasks import Task, TaskSpec
from solvent.runtime.pallets.tasks.accounting import hold_from_bond, lacks_free_balance
from solvent.runtime.pallets.tasks.pricing import carried_bytes
from solvent.runtime.pallets.tasks.reserves import reserves_of
from solvent.runtime.pallets.workers.bonds import owe
from solvent.runtime.parameters import Parameters, day_blocks
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

BEACON_BLOCKS = 64
"""Time allowed for the draw of a committee, whose beacon must become final first."""
DELIVERY_CHARGE = 50_000_000
"""The parts per billion of its bond that a demander pays when the state is delivered.

The debtor gets its costs, up to half, and the treasury the rest. So its accomplices pay too, and it gains nothing by
making others demand.
"""
DEMANDS_VERSION = 4
"""The runtime version from which states can be demanded on networks without holders."""
SECRET_BYTES = 32
"""A demand with a longer secret is padded, and is an ordinary call."""
POLL_BLOCKS = 4
"""The blocks between two checks of a placement that is under way."""


class DemandState(Record):
    """Demand a state of a task's proof."""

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
    return is_old_duty(receipts, task, segment) or 0 < since <= task.pooled


def is_old_duty(receipts: int, task: Task, segment: int) -> bool:
    """Return whether a state could be demanded before `DEMANDS_VERSION`, so that every release knows that duty."""
    return receipts > 0 and (task.spec.mode == tasks.TOLERANT or not is_final_state(task, segment))


def is_final_state(task: Task, segment: int) -> bool:
    return segment == tasks.segment_count(task.spec)


def is_for_model(task: Task, segment: int, demander: bytes) -> bool:
    """Return whether a demand is the submitter's, for the final state."""
    return demander == task.submitter and is_final_state(task, segment)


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


def _is_for_audit(state: State, origin: bytes, args: DemandState) -> bool:
    """Return whether a demand is that of a verifier which replays. The solver pays for such a call."""
    return 0 < len(args.secret) <= SECRET_BYTES and owes(OPENED)(state, origin, args)


@PALLET.call(weight=CALLS["disputes.demand_state"], operational=may_demand, load=weigh_state, free=_is_for_audit)
def demand_state(ctx: Context, origin: AccountId, args: DemandState) -> None:
    """Demand a state of its solver or, in a full audit, of the verifier that passed its segment.

    A verifier whose audit needs the state pays nothing. Anybody else pays the answer's fee. Its bond and the holders'
    pay are held too, unless the state is free in the challenge window (`list_audited_states`). The submitter posts no
    bond for the final state. If somebody else's demand is open, a verifier only gets the time to wait for it.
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
    committee_blocks = compute_committee_blocks(ctx.state, items)

    # Within an attempt, a state is demanded again only as an appeal, or if nobody holds it.
    is_placed = earlier is not None and blobs.status(ctx.state, earlier.placement) == blobs.PLACED
    is_appeal = earlier is not None and _can_appeal(ctx.state, earlier)
    if earlier is not None and (earlier.open or is_placed) and not is_appeal:
        can_wait = earlier.open and origin != earlier.demander
        until = earlier.deadline + committee_blocks
        if can_wait and proofs.on_state_awaited(ctx, args.task, args.segment, origin, args.secret, until):
            bill_solver(ctx, args.task, origin, ctx.waived)
            return
        raise AlreadyDemanded(f"segment {args.segment} was demanded, by {earlier.demander.hex()}")

    # Set the debtor's deadline, and count the demand on the board.
    debtor = proofs.require_debtor(ctx, args.task, args.segment, origin, args.secret)
    debt = debts.debt_of(ctx.state, args.task, debtor)
    network = system.parameters(ctx.state)
    time_left = debts.compute_time_left(ctx, args.task, debtor)
    delivery_blocks = BEACON_BLOCKS + blobs.transfer_time(ctx.state, items)
    answer_blocks = max(time_left, day_blocks(network), network.blobs.answer_blocks)
    deadline = ctx.clock + answer_blocks + debt.open * delivery_blocks
    until = deadline + committee_blocks
    by_verifier = proofs.on_state_demanded(ctx, args.task, args.segment, origin, args.secret, until)
    if earlier is not None and is_appeal and not by_verifier:
        _require_appellant(ctx.state, args.task, task, earlier, origin)
    proofs.queue_delivery(ctx, args.task, debtor, args.segment, delivery_blocks, until)
    if is_final_state(task, args.segment):
        proofs.keep_window_open(ctx, args.task, until + blobs.compute_time(ctx.state, items))
    number = stored.number + 1 if stored is not None else 0
    if stored is not None:
        SEALED.delete(ctx.state, stored.placement)
        DEBTORS.delete(ctx.state, stored.placement)
    placement = placement_name(key, task.attempt, number)
    if debtor != task.solver:
        DEBTORS.put(ctx.state, placement, debtor)
    if is_appeal:
        APPEALS.put(ctx.state, placement, True)

    # Charge for it.
    _, _, board = proofs.require_board(ctx.state, args.task)
    is_free = not by_verifier and args.segment in proofs.list_audited_states(task.spec, board, debtor != task.solver)
    if not by_verifier and not is_free and _is_for_placed_model(ctx.state, args, task, origin):
        if earlier is None:
            raise NotOwed("the task's model was released, so nobody owes it to its submitter")
        is_free = True  # the escrow has paid for a placement
    fee = _compute_answer_fee(ctx.state, args, tensors, is_free or is_appeal or not blobs.is_on(ctx.state))
    if by_verifier:
        bill_solver(ctx, args.task, origin, ctx.waived + fee)
    else:
        bill_demander(ctx, args.task, origin, fee)
    if not by_verifier and not is_free:
        if time_left < day_blocks(network) and not is_for_model(task, args.segment, origin):
            raise NotOwed("earlier demands have used up this worker's week. It owes only the states that audits need")
        _hold_costs(ctx, task, args.segment, origin, placement, blobs.compute_pot(ctx.state, items))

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


def _require_appellant(state: State, task_id: bytes, task: Task, earlier: Demand, demander: bytes) -> None:
    """Raise `AlreadyDemanded` if a third party appeals for a private model.

    The answer would replace a ciphertext that a verifier has checked by one that nobody checks.
    """
    if demander != task.submitter and groups.is_private(state, task_id) and is_model(state, task_id, earlier.placement):
        raise AlreadyDemanded("this private model is placed. Only its submitter, or a verifier, can appeal")


def _is_for_placed_model(state: State, args: DemandState, task: Task, demander: bytes) -> bool:
    """Return whether a demand is the submitter's, for a model that the chain has placed by itself."""
    return is_for_model(task, args.segment, demander) and tasks.MODELS.contains(state, args.task)


def debtor_of(state: State, task: Task, demand: Demand) -> bytes:
    """Return the worker that owes a demanded state."""
    return DEBTORS.get(state, demand.placement) or task.solver


def _compute_answer_fee(state: State, args: DemandState, items: Sequence[blobs.Item], asks_validators: bool) -> int:
    """Return the transaction fees of a demand's answer, and of the validators' receipts."""
    roots = len(items) * (2 if groups.is_private(state, args.task) else 1)
    weight = weigh_answer([item.root for item in items]) + weigh_state(state, args)
    fee = transaction_payment.compute_duty_fee(state, ROOT_BYTES * roots, weight)
    return fee + (compute_receipt_fees(state) if asks_validators else 0)


def _hold_costs(ctx: Context, task: Task, segment: int, demander: bytes, placement: bytes, holders_pay: int) -> None:
    """Hold the holders' pay for a demand, and its bond or, from a submitter that demands its model, its price."""
    price = compute_delivery_price(system.parameters(ctx.state), task, holders_pay)
    bond = price if is_for_model(task, segment, demander) else compute_bond(ctx.state, 0)
    balances.hold(ctx, demander, blobs.pot_reason(placement), holders_pay)
    balances.hold(ctx, demander, demand_reason(placement), bond)


def compute_committee_blocks(state: State, items: Sequence[blobs.Item]) -> int:
    """Return the blocks from an answer to the end of its demand, if no round is repeated or delayed."""
    return blobs.COMMITTEES * (blobs.compute_time(state, items) + BEACON_BLOCKS) + POLL_BLOCKS


def _can_appeal(state: State, demand: Demand) -> bool:
    """Return whether a demand ended with receipts of holders, who may be the solver's accomplices and serve nobody."""
    is_placed = not demand.open and blobs.status(state, demand.placement) == blobs.PLACED
    return is_placed and not blobs.asked_validators(state, demand.placement)


def is_bonded(state: State, demand: Demand) -> bool:
    """Return whether an open demand is at its demander's own cost."""
    reasons = (demand_reason(demand.placement), blobs.pot_reason(demand.placement))
    return any(balances.held(state, demand.demander, reason) for reason in reasons)


def weigh_answer(tensors: Sequence[bytes]) -> int:
    """Return the weight of answering a demand with these tensor roots, in nanoseconds."""
    return CALLS["disputes.place_state"] + CALLS["disputes.place_state.tensor"] * len(tensors)


def _weigh_place(args: PlaceState) -> int:
    return weigh_answer(args.tensors)


def may_place(state: State, origin: bytes, args: Any) -> bool:
    """Return whether an answer is the debtor's, to an open demand. It is then operational."""
    task = tasks.TASKS.get(state, args.task)
    demand = DEMANDS.get(state, DemandKey(task=args.task, segment=args.segment))
    if task is None or demand is None:
        return False
    return origin == debtor_of(state, task, demand) and demand.open and not demand.answered


def is_first_answer(state: State, origin: bytes, args: Any) -> bool:
    """Return whether an answer is free. One that follows a failed placement is at the debtor's own cost."""
    demand = DEMANDS.get(state, DemandKey(task=args.task, segment=args.segment))
    return demand is not None and may_place(state, origin, args) and not blobs.status(state, demand.placement)


@PALLET.call(weight=_weigh_place, operational=may_place, load=weigh_state, free=is_first_answer)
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
    """Check that a debtor's ``tensors`` hash to the demanded checkpoint, and ask a committee to store them.

    In a private task, it stores the blobs ``sealed`` instead, which are encrypted with the secret of key ``public``.
    """
    task, proof, _ = proofs.require_board(ctx.state, key.task)
    demand = DEMANDS.get(ctx.state, key)
    keeper = None if demand is None else DEBTORS.get(ctx.state, demand.placement)
    if keeper is None:
        tasks.require_solver(task, origin)
    elif origin != keeper:
        raise NotTheVerifier(f"the state before segment {key.segment} was demanded of {keeper.hex()}")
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
    if blobs.status(ctx.state, demand.placement):  # validators found no bytes, and now try again, unpaid
        blobs.release(ctx, demand.placement)
        owe(ctx.state, origin, key.task, moves=compute_receipt_fees(ctx.state))
        payer = None
    else:
        payer = _hold_committee_pay(ctx, task, key, demand, blobs.compute_pot(ctx.state, items))
        proofs.note_placed_state(ctx, key.task, demand.placement)
    to_holders = payer is not None and blobs.is_on(ctx.state) and not APPEALS.contains(ctx.state, demand.placement)
    APPEALS.delete(ctx.state, demand.placement)
    blobs.open_state(ctx, demand.placement, payer or origin, items, to_holders)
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
        return demand.demander if is_bonded(ctx.state, demand) else None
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
    entries = tasks.checked_program(ctx, tasks.first_program(ctx.state, spec.program)).state
    if roots is not None and len(roots) != len(entries):
        raise WrongState(f"{len(roots)} tensors; the state has {len(entries)}")
    given = roots if roots is not None else (bytes(32),) * len(entries)
    plain_sizes = (tensor_bytes(tensor_type.dtype, tensor_type.shape) for _, _, tensor_type in entries)
    sizes = map(sealed_tensor_bytes, plain_sizes) if is_sealed else plain_sizes
    return tuple(blobs.Item(root=root, size=size) for root, size in zip(given, sizes, strict=True))


def _state_root(ctx: Context, spec: TaskSpec, roots: Sequence[bytes]) -> bytes:
    entries = tasks.checked_program(ctx, tasks.first_program(ctx.state, spec.program)).state
    named = (
        (name, tensor_type.dtype, tensor_type.shape, root)
        for (name, _, tensor_type), root in zip(entries, roots, strict=True)
    )
    return state_tree(named).root
