"""The model of every proof is stored with holders or validators, so that it does not leave with its solver.

Registering a proof demands its final state (`tasks.models`). The solver answers as for any demand (`demands.answer`),
and the search for verifiers begins once a committee has signed. So a cheat cannot see its verifier and then leave for a
fine.

**The solver has a day.** Until then a committee that gets no bytes is asked again, so an outage loses no work. After
that the proof is voided, and the solver pays the fine of a missed training. It never loses its stake by this. If the
validators decide nothing for another week, the proof is voided without a fine.

**The model is kept** until its submitter releases it, or for a week after the settlement, or for `UNAUDITED_DAYS` if
it lacks a verifier. A submitter that has its copy before the committee has signed waives the placement. If holders sign
and serve nobody, an ordinary demand appeals to the validators, who then keep the model (`adopt_placement`).
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import AccountId, Hash, Record, replace
from solvent.runtime.deadlines import Cursor, DeadlineQueue
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import blobs, proofs, system, tasks, workers
from solvent.runtime.pallets.blobs.placements import ask_again
from solvent.runtime.pallets.disputes.storage import (
    DEBTORS,
    DEMANDS,
    PALLET,
    SEALED,
    Demand,
    DemandKey,
    NotDemanded,
    StateDelivered,
    StateWithheld,
    placement_name,
)
from solvent.runtime.pallets.proofs.board import (
    ON_CLOSED,
    ON_REGISTERED,
    is_doomed,
    refresh_status,
    schedule_conclusion,
    start_search,
)
from solvent.runtime.pallets.proofs.challenges import doom
from solvent.runtime.pallets.proofs.overdue import UNAUDITED_DAYS
from solvent.runtime.pallets.proofs.storage import PLACED_STATES, SEARCHING
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.models import (
    AWAITED,
    KEPT,
    KEPT_MODELS,
    MODELS,
    MODELS_SINCE,
    RELEASED,
    WITHHELD,
    KeptModel,
    list_keepers,
)
from solvent.runtime.parameters import Parameters, day_blocks, week_blocks
from solvent.runtime.state import Map, State
from solvent.runtime.weights import CALLS


class ReleaseModel(Record):
    """Declare that the submitter has its own copy of a task's model, so that nobody has to keep it."""

    task: Hash
    """The task's id."""
    root: Hash
    """The root of the final state that it has. The model of a later proof is thus not released by mistake."""


class ModelDue(Record):
    """A scheduled check of a model. It is stale unless `KeptModel.until` has come."""

    task: Hash
    """The task's id."""


MODEL_DUES: DeadlineQueue[ModelDue] = DeadlineQueue(PALLET, "model_dues", ModelDue)
"""When models are due or expire, which `process_models` handles."""
DELIVERING: Map[bytes, bytes] = PALLET.map("delivering", Hash, Hash)
"""Placement of a model that its committee has yet to sign for -> the task."""


@PALLET.on_upgrade(MODELS_SINCE)
def start_model_dues(state: State) -> None:
    """Start the `MODEL_DUES` queue at the current clock height."""
    MODEL_DUES.cursor.put(state, Cursor(block=system.CLOCK.get(state), index=0))


def delivery_blocks(network: Parameters, size: int) -> int:
    """Return the time that a solver has to deliver a model of ``size`` bytes."""
    return max(day_blocks(network), network.blobs.answer_blocks) + size // network.blobs.bytes_per_block


def is_model(state: State, task_id: bytes, placement: bytes) -> bool:
    """Return whether a placement is that of a task's model."""
    kept = KEPT_MODELS.get(state, task_id)
    return kept is not None and kept.placement == placement and kept.status in (AWAITED, KEPT)


def _final_key(task_id: bytes, task: Task) -> DemandKey:
    return DemandKey(task=task_id, segment=tasks.segment_count(task.spec))


def _dispute_key(task_id: bytes, task: Task) -> proofs.DisputeKey:
    segment = tasks.segment_count(task.spec)
    return proofs.DisputeKey(task=task_id, segment=segment, challenger=task.submitter, is_demand=True)


def _schedule(ctx: Context, task_id: bytes, kept: KeptModel, blocks: int) -> None:
    """Store a model's record, with its next check in so many ``blocks``."""
    KEPT_MODELS.put(ctx.state, task_id, replace(kept, until=ctx.clock + blocks))
    MODEL_DUES.schedule(ctx.state, ctx.clock + blocks, ModelDue(task=task_id))


# --- the delivery


def _demand_model(ctx: Context, task_id: bytes) -> None:
    """Demand the model of a new proof."""
    model = MODELS.get(ctx.state, task_id)
    if model is None or not model.size:
        return
    task, _, board = proofs.require_board(ctx.state, task_id)
    key = _final_key(task_id, task)
    earlier = DEMANDS.get(ctx.state, key)
    if earlier is not None:
        SEALED.delete(ctx.state, earlier.placement)
        DEBTORS.delete(ctx.state, earlier.placement)
    number = 0 if earlier is None else earlier.number + 1
    placement = placement_name(key, task.attempt, number)
    blocks = delivery_blocks(system.parameters(ctx.state), model.size)
    demand = Demand(
        attempt=task.attempt,
        number=number,
        demander=task.submitter,
        by_verifier=False,
        placement=placement,
        deadline=ctx.clock + blocks,
        answered=False,
        open=True,
    )
    DEMANDS.put(ctx.state, key, demand)
    _schedule(ctx, task_id, KeptModel(placement=placement, status=AWAITED, until=0, keepers=()), blocks)
    # Solvers of earlier releases look for demands only while their task is disputed.
    declared = workers.KNOWLEDGE.get(ctx.state, (task.solver, workers.SOLVER))
    if declared is not None and declared.rules < MODELS_SINCE:
        proofs.DISPUTES.put(ctx.state, _dispute_key(task_id, task), board.attempt)
        board = replace(board, disputes=board.disputes + 1)
        proofs.AUDITS.put(ctx.state, task_id, board)
        refresh_status(ctx, task, board)


ON_REGISTERED.append(_demand_model)


def place_model(ctx: Context, key: DemandKey, demand: Demand, items: Sequence[blobs.Item]) -> None:
    """Ask a committee to store a model whose solver has answered. Its placement has no pot, since the escrow pays."""
    solver = tasks.require_task(ctx.state, key.task).solver
    blobs.open_model(ctx, demand.placement, solver, tuple(items), key.task)
    DELIVERING.put(ctx.state, demand.placement, key.task)
    DEMANDS.put(ctx.state, key, replace(demand, answered=True))


def _on_decided(ctx: Context, placement: bytes) -> None:
    """Take the next step for a model whose committee has signed, or has reported it missing."""
    task_id = DELIVERING.get(ctx.state, placement)
    kept = KEPT_MODELS.get(ctx.state, task_id) if task_id else None
    if task_id is None or kept is None:
        return
    task = tasks.require_task(ctx.state, task_id)
    key = _final_key(task_id, task)
    demand = DEMANDS.get(ctx.state, key)
    if blobs.status(ctx.state, placement) == blobs.PLACED:
        _schedule(ctx, task_id, replace(kept, status=KEPT), UNAUDITED_DAYS * _day(ctx.state))
        ctx.deposit(StateDelivered(task=task_id, segment=key.segment, placement=placement))
        _stop_waiting(ctx, task_id, placement)
        _resume(ctx, task_id)
    elif demand is not None and ctx.clock < demand.deadline:
        ask_again(ctx, placement)
    else:
        _give_up(ctx, task_id, kept, WITHHELD)


blobs.ON_DECIDED.append(_on_decided)


def _day(state: State) -> int:
    return max(day_blocks(system.parameters(state)), 1)


def _stop_waiting(ctx: Context, task_id: bytes, placement: bytes) -> None:
    """Close the demand for a model, and stop counting it if it counted as a dispute."""
    task, _, board = proofs.require_board(ctx.state, task_id)
    key = _final_key(task_id, task)
    DELIVERING.delete(ctx.state, placement)
    if (demand := DEMANDS.get(ctx.state, key)) is not None:
        DEMANDS.put(ctx.state, key, replace(demand, open=False))
    if proofs.DISPUTES.contains(ctx.state, _dispute_key(task_id, task)):
        proofs.DISPUTES.delete(ctx.state, _dispute_key(task_id, task))
        board = replace(board, disputes=board.disputes - 1)
        proofs.AUDITS.put(ctx.state, task_id, board)
        refresh_status(ctx, task, board)


def _resume(ctx: Context, task_id: bytes) -> None:
    """Begin the search for verifiers that a model has held up, unless the proof was refuted meanwhile."""
    task, _, board = proofs.require_board(ctx.state, task_id)
    if is_doomed(ctx.state, task_id, task):
        schedule_conclusion(ctx, task_id, board)
    elif board.since < ctx.number:  # or the search that the proof began still stands
        start_search(ctx, task_id, board)


def _give_up(ctx: Context, task_id: bytes, kept: KeptModel, status: str) -> None:
    """Doom a proof whose model did not come, without a slash. With the ``status`` `WITHHELD` its solver is fined."""
    _stop_waiting(ctx, task_id, kept.placement)
    _release(ctx, task_id, kept, status)
    task, _, board = proofs.require_board(ctx.state, task_id)
    segment = tasks.segment_count(task.spec)
    if status == WITHHELD:
        ctx.deposit(StateWithheld(task=task_id, segment=segment, solver=task.solver, demander=task.submitter))
    doom(ctx, task_id, task, board, segment, task.submitter, by_silence=True, is_spared=True)


def adopt_placement(ctx: Context, key: DemandKey, placement: bytes) -> None:
    """If a delivered state is a kept model that was demanded again, keep the new placement instead of the old one."""
    kept = KEPT_MODELS.get(ctx.state, key.task)
    if kept is None or kept.status != KEPT or key != _final_key(key.task, tasks.require_task(ctx.state, key.task)):
        return
    KEPT_MODELS.put(ctx.state, key.task, replace(kept, placement=placement, keepers=list_keepers(ctx.state, kept)))
    blobs.keep_as_model(ctx, placement, key.task)
    blobs.release_all(ctx, (kept.placement,))
    others = tuple(other for other in PLACED_STATES.get(ctx.state, key.task) or () if other != placement)
    PLACED_STATES.put(ctx.state, key.task, others)


# --- the release


def _may_release(state: State, origin: bytes, args: ReleaseModel) -> bool:
    """Return whether a release will succeed. It is then free, since it only saves others space."""
    kept = KEPT_MODELS.get(state, args.task)
    task = tasks.TASKS.get(state, args.task)
    if kept is None or task is None or kept.status not in (AWAITED, KEPT) or origin != task.submitter:
        return False
    proof = proofs.PROOFS.get(state, args.task)
    return args.root == (task.final_root if proof is None else proof.checkpoints[-1])


@PALLET.call(weight=CALLS["disputes.release_model"], free=_may_release)
def release_model(ctx: Context, origin: AccountId, args: ReleaseModel) -> None:
    """Release a task's model. If it is still awaited, its solver need not deliver it, and the audits can begin."""
    if origin != tasks.require_task(ctx.state, args.task).submitter:
        raise tasks.NotTheSubmitter(f"task {args.task.hex()} was submitted by another account")
    kept = KEPT_MODELS.get(ctx.state, args.task)
    if kept is None or not _may_release(ctx.state, origin, args):
        raise NotDemanded(f"nobody keeps state {args.root.hex()} as the model of task {args.task.hex()}")
    if kept.status == AWAITED:
        _stop_waiting(ctx, args.task, kept.placement)
        _resume(ctx, args.task)
    _release(ctx, args.task, kept, RELEASED)


def _release(ctx: Context, task_id: bytes, kept: KeptModel, status: str) -> None:
    """Release a model's placement and delete its demand. Its record stays while the proof is at stake."""
    keepers = list_keepers(ctx.state, kept)
    blobs.release(ctx, kept.placement)
    DELIVERING.delete(ctx.state, kept.placement)
    SEALED.delete(ctx.state, kept.placement)
    DEBTORS.delete(ctx.state, kept.placement)
    task = tasks.require_task(ctx.state, task_id)
    key = _final_key(task_id, task)
    demand = DEMANDS.get(ctx.state, key)
    if demand is not None and demand.placement == kept.placement:
        DEMANDS.delete(ctx.state, key)
    if task.status in proofs.LIVE_STATUSES:
        KEPT_MODELS.put(ctx.state, task_id, replace(kept, status=status, until=0, keepers=keepers))
    else:
        KEPT_MODELS.delete(ctx.state, task_id)


def _on_closed(ctx: Context, task_id: bytes, is_settled: bool) -> None:
    """Keep the model of a settled proof for a week, and release that of a void one."""
    kept = KEPT_MODELS.get(ctx.state, task_id)
    if kept is None:
        return
    if is_settled and kept.status == KEPT:
        _schedule(ctx, task_id, kept, week_blocks(system.parameters(ctx.state)))
        return
    if kept.status in (AWAITED, KEPT):
        ctx.consume(CALLS["blobs.deadline"])
        _release(ctx, task_id, kept, RELEASED)
    KEPT_MODELS.delete(ctx.state, task_id)


ON_CLOSED.append(_on_closed)


@PALLET.on_initialize
def process_models(ctx: Context) -> None:
    """Doom the proofs whose models are overdue, and release the models whose time is over."""
    limits = blobs.parameters(ctx.state)
    for due in MODEL_DUES.drain(ctx, limits.deadlines_per_block, limits.deadline_weight):
        ctx.consume(CALLS["system.stale"])
        kept = KEPT_MODELS.get(ctx.state, due.task)
        if kept is None or not 0 < kept.until <= ctx.clock:
            continue
        ctx.consume(CALLS["disputes.release_model"])
        week = week_blocks(system.parameters(ctx.state))
        task = tasks.require_task(ctx.state, due.task)
        demand = DEMANDS.get(ctx.state, _final_key(due.task, task))
        if kept.status == KEPT and _is_audited(ctx.state, due.task):
            _schedule(ctx, due.task, kept, week)
        elif kept.status == KEPT:
            _release(ctx, due.task, kept, RELEASED)
        elif demand is None or not demand.answered:
            _give_up(ctx, due.task, kept, WITHHELD)
        elif kept.until == demand.deadline:  # the committee decides
            _schedule(ctx, due.task, kept, week + blobs.COMMITTEES * _committee_blocks(ctx.state, kept))
        else:
            _give_up(ctx, due.task, kept, RELEASED)


def _committee_blocks(state: State, kept: KeptModel) -> int:
    return blobs.compute_time(state, blobs.ITEMS.get(state, kept.placement) or ())


def _is_audited(state: State, task_id: bytes) -> bool:
    """Return whether a proof is still at stake, and has all its verifiers."""
    board = proofs.AUDITS.get(state, task_id)
    return board is not None and proofs.is_live(board) and board.phase != SEARCHING


@PALLET.check
def check_models(state: State) -> None:
    """Check that every model which is awaited or kept has a deadline, and that no verifier is drawn before it came."""
    scheduled = {due.task for _, due in MODEL_DUES.pending(state)}
    for task_id, kept in KEPT_MODELS.items(state):
        board = proofs.AUDITS.get(state, task_id)
        if kept.status in (AWAITED, KEPT) and task_id not in scheduled:
            raise InvariantBroken(f"nobody ends {kept} of task {task_id.hex()}")
        if kept.status == AWAITED and (board is None or board.audits):
            raise InvariantBroken(f"task {task_id.hex()} is audited without its model")
    for placement, task_id in DELIVERING.items(state):
        if not tasks.awaits_model(state, task_id) or not is_model(state, task_id, placement):
            raise InvariantBroken(f"task {task_id.hex()} does not wait for placement {placement.hex()}")
