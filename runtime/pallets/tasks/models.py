"""A task's model: what is placed of its final state, what that costs, and who keeps it.

The placed model is the final state without its frozen tensors (`frozen`), which the submitter has in its start. Its
size follows from the programs, so it is checked and priced with the submission. The escrow pays those who signed for
it when the task settles. `solvent.runtime.pallets.disputes.models` places and releases it.

A task that was submitted before `MODELS_SINCE` has no entry here. Its submitter demands the final state itself.
"""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.blob_parameters import BlobParameters
from solvent.runtime.codec import U63, AccountId, Hash, Record
from solvent.runtime.encrypted_tensors import sealed_tensor_bytes
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs
from solvent.runtime.pallets.blobs.placements import MIB
from solvent.runtime.pallets.tasks.accounting import pay
from solvent.runtime.pallets.tasks.frozen import list_changing_sizes, locate_frozen
from solvent.runtime.pallets.tasks.spec import TOLERANT, TaskSpec, compute_task_id, segment_count
from solvent.runtime.pallets.tasks.storage import FROZEN, NEEDS, PALLET, STARTS, TASKS, InvalidSpec, PaymentRole, Task
from solvent.runtime.state import Map, State
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.weights import CALLS

MODELS_SINCE = 8
"""The first runtime version that places a proof's model."""


class ModelStatus(StrEnum):
    """The status of a proof's model."""

    AWAITED = "awaited"
    """Its solver has yet to deliver it. No verifier is drawn."""
    KEPT = "kept"
    """Holders or validators have signed for it."""
    RELEASED = "released"
    """Nobody has to keep it any longer: the submitter has its copy, or the time is over."""
    WITHHELD = "withheld"
    """Its solver missed the deadline, and is fined when the proof is voided."""


AWAITED, KEPT, RELEASED, WITHHELD = map(str, ModelStatus)
"""The statuses as plain strings, which is what records hold."""


class Model(Record):
    """What is placed of a task's final state."""

    size: U63
    """The most bytes that are placed (`model_bytes`). If 0, training changes nothing, and nothing is placed."""
    fee: U63
    """The part of the escrow that can go to those who keep it."""
    frozen: tuple[bytes, ...]
    """For each tensor of the state, sorted by name: its root if it is frozen, else empty. Empty if none is frozen."""


class KeptModel(Record):
    """The placement of a proof's model."""

    placement: Hash
    """The placement's id."""
    status: str
    """A value of `ModelStatus`."""
    until: U63
    """The clock height by which an awaited model is due, or until which a kept one is kept at least."""
    keepers: tuple[AccountId, ...]
    """Those who had signed for the first placement when it was released or replaced."""


MODELS: Map[bytes, Model] = PALLET.map("models", Hash, Model)
"""Task -> its model, fixed with the submission."""
KEPT_MODELS: Map[bytes, KeptModel] = PALLET.map("kept_models", Hash, KeptModel)
"""Task -> its model's placement, while its proof is at stake, and after its settlement until the release."""


def list_model_sizes(program: CheckedProgram, init: CheckedProgram | None) -> list[int]:
    """Return the size of each placed tensor once it is encrypted, which is the most that is stored of it."""
    return [sealed_tensor_bytes(size) for size in list_changing_sizes(program, locate_frozen(program, init))]


def model_bytes(program: CheckedProgram, init: CheckedProgram | None) -> int:
    """Return the most bytes of a task's placed model."""
    return sum(list_model_sizes(program, init))


def price_model(program: CheckedProgram, init: CheckedProgram | None, limits: BlobParameters) -> int:
    """Return the most that keeping a task's model costs. Raises `InvalidSpec` if it cannot be placed."""
    sizes = list_model_sizes(program, init)
    size = sum(sizes)
    if size and not blobs.fits_placement(limits, sizes):
        raise InvalidSpec(
            f"training changes {size:,} bytes in {len(sizes):,} tensors, optimizer included, and this network keeps a "
            f"model of at most {limits.maximum_bytes:,} bytes in {limits.maximum_items:,} tensors: freeze more "
            "weights, as LoRA does, or use an optimizer with less state"
        )
    return blobs.COMMITTEES * limits.committee * -(-limits.price * size // MIB)


def store_model(state: State, spec: TaskSpec, program: CheckedProgram, init: CheckedProgram | None) -> None:
    """Store the model of a new task, whose start and required version are stored."""
    task_id = compute_task_id(spec)
    start = STARTS.get(state, task_id) or ()
    roots = tuple(b"" if index is None else start[index].root for index in locate_frozen(program, init))
    fee = price_model(program, init, blobs.parameters(state))
    MODELS.put(state, task_id, Model(size=model_bytes(program, init), fee=fee, frozen=roots if any(roots) else ()))
    if any(roots) and spec.mode == TOLERANT:  # its audits read the placed model, and earlier workers expect it whole
        NEEDS.put(state, task_id, max(NEEDS.get(state, task_id) or 0, MODELS_SINCE))


def list_frozen_roots(state: State, task_id: bytes, segment: int) -> tuple[bytes, ...]:
    """Return what a placement leaves out of the state before a segment, in the form of `Model.frozen`."""
    task = TASKS.get(state, task_id)
    model = MODELS.get(state, task_id) if task is not None and segment == segment_count(task.spec) else None
    return model.frozen if model is not None else FROZEN.get(state, task_id) or ()


def awaits_model(state: State, task_id: bytes) -> bool:
    """Return whether a proof's solver has yet to deliver its model."""
    kept = KEPT_MODELS.get(state, task_id)
    return kept is not None and kept.status == AWAITED


def is_model_withheld(state: State, task_id: bytes) -> bool:
    """Return whether a proof's solver has missed the deadline for its model."""
    kept = KEPT_MODELS.get(state, task_id)
    return kept is not None and kept.status == WITHHELD


def list_keepers(state: State, kept: KeptModel) -> tuple[bytes, ...]:
    """Return the accounts that are paid for a model."""
    placement = blobs.PLACEMENTS.get(state, kept.placement)
    if kept.keepers or placement is None:
        return kept.keepers
    return tuple(seat.holder for seat in placement.seats if seat.signed)


def pay_keepers(ctx: Context, task: Task) -> Task:
    """Pay those who signed for the model of a task that settles. Each gets a seat's pay; many validators share."""
    task_id = compute_task_id(task.spec)
    model = MODELS.get(ctx.state, task_id)
    kept = KEPT_MODELS.get(ctx.state, task_id)
    if model is None or kept is None:
        return task
    keepers = list_keepers(ctx.state, kept)
    share = model.fee // max(len(keepers), blobs.COMMITTEES * blobs.parameters(ctx.state).committee, 1)
    for keeper in keepers:
        ctx.consume(CALLS["balances.transfer"])
        task = pay(ctx, task, keeper, PaymentRole.STORAGE, min(share, task.escrow))
    return task
