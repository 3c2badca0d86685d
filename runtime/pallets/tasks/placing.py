"""Placing a task's inputs with holders or validators, who also reserve room for its model.

They are asked for as long as the task lives, so a submitter whose node is off for a while loses nothing. The submitter
pays those that signed. Holders keep every input. Validators are spared those that a hub or the submitter's URLs serve.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from solvent.runtime.codec import U32, U63, Hash, Record
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, groups
from solvent.runtime.pallets.tasks.lifecycle import require_status, require_task
from solvent.runtime.pallets.tasks.models import MODELS
from solvent.runtime.pallets.tasks.pricing import scalar_bytes
from solvent.runtime.pallets.tasks.spec import TaskSpec
from solvent.runtime.pallets.tasks.storage import (
    LOCATIONS,
    POOLED,
    PROFILING,
    STARTS,
    BadLocation,
    NotTheSubmitter,
    options_of,
)
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


class PlaceData(Record):
    """Have holders or validators store the task's samples (a blob of ``data_size`` bytes), step scalars and start state
    until it is over, and reserve room for its model."""

    task: Hash
    """The task's id."""
    data_size: U63
    """The size of the samples' blob, in bytes."""


class PlaceUnhosted(Record):
    """Do as `PlaceData` on a network without holders, but leave out the inputs that the task's URLs serve."""

    task: Hash
    """The task's id."""
    data_size: U63
    """The size of the samples' blob, in bytes."""
    hosted: tuple[U32, ...]
    """The inputs to leave out: 0 for the samples, 1 for the step scalars, and from 2 the start's tensors by name."""


def list_inputs(
    spec: TaskSpec, data_size: int, start: Sequence[blobs.Item], hosted: Collection[int] = ()
) -> tuple[blobs.Item, ...]:
    """Return the blobs that are placed for a task, which are those not ``hosted`` (`PlaceUnhosted.hosted`)."""
    samples = blobs.Item(root=spec.data_blob, size=data_size)
    scalars = blobs.Item(root=spec.scalars_blob, size=scalar_bytes(spec))
    return tuple(item for index, item in enumerate((samples, scalars, *start)) if item.size and index not in hosted)


def weigh_placing(state: State, args: PlaceData | PlaceUnhosted) -> int:
    """Return the weight of listing the tensors of a task's start state, and of seating validators."""
    seating = 0 if blobs.is_on(state) else blobs.weigh_validators(state)
    return CALLS["tasks.submit.tensor"] * len(STARTS.get(state, args.task) or ()) + seating


def weigh_unhosted(args: PlaceUnhosted) -> int:
    """Return the weight of a placement that leaves inputs out, besides `weigh_placing`."""
    return CALLS["tasks.place_unhosted"] + CALLS["tasks.submit.tensor"] * len(args.hosted)


def start_items(state: State, task: bytes) -> tuple[blobs.Item, ...]:
    """Return the blobs of a task's start state: its tensors or, for a private task, their encrypted packs."""
    readers = groups.READERS.get(state, task)
    return (STARTS.get(state, task) or ()) if readers is None else readers.start


def place_inputs(ctx: Context, origin: bytes, task_id: bytes, data_size: int, hosted: Sequence[int]) -> None:
    """Open the placement of a task's inputs, without the ``hosted`` ones, for its submitter."""
    task = require_task(ctx.state, task_id)
    if origin != task.submitter:
        raise NotTheSubmitter(f"task {task_id.hex()} was submitted by another account")
    require_status(task, PROFILING, POOLED)
    if hosted:
        _require_hosted(ctx.state, task_id, task.spec, hosted)
    items = list_inputs(task.spec, data_size, start_items(ctx.state, task_id), frozenset(hosted))
    model = MODELS.get(ctx.state, task_id)
    blobs.open_placement(ctx, task_id, origin, items, model.size if model else 0)


def _require_hosted(state: State, task_id: bytes, spec: TaskSpec, hosted: Sequence[int]) -> None:
    """Raise `BadLocation` unless the task names a URL for each of these inputs, and may leave them out."""
    if blobs.is_on(state) or groups.is_private(state, task_id):
        raise BadLocation("with holders, and for a private task, every input is placed: use `tasks.place_data`")
    located = {location.root for location in LOCATIONS.get(state, task_id) or ()}
    has_start_url = spec.start in located or bool(options_of(state, task_id).base_url)
    tensors = len(STARTS.get(state, task_id) or ())
    has_url = [spec.data_blob in located, spec.scalars_blob in located, *[has_start_url] * tensors]
    for index in hosted:
        if index >= len(has_url) or not has_url[index]:
            raise BadLocation(f"the task names no URL for input {index} of {len(has_url)}: call `tasks.locate` first")
