"""Lineage: which tasks' final states a task starts from.

For its workers, a task that merges others starts from uploaded tensors. Its submitter can prove by Merkle paths that
some or all of them are in the final states of other tasks, its *bases*.

A base needs only a registered proof, or each round of a training would wait for a challenge window. A task is *proven*
once all its bases have settled in the states that it took, and refuted (*fallen*) as soon as one does not
(`find_footing`). It inherits the footing of its bases and of the task that it continues. Its workers are paid in any
case. If a base's solver is slashed, it pays the submitter the base's stated value (`Options.value`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from solvent.runtime.codec import U32, Hash, Record
from solvent.runtime.commitments import state_leaf
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import groups, tasks
from solvent.runtime.pallets.proofs.storage import PALLET, PROOFS
from solvent.runtime.pallets.tasks.spec import MAXIMUM_NAME
from solvent.runtime.pallets.tasks.storage import (
    AUDITING,
    DISPUTED,
    OVER,
    PROVED,
    SETTLED,
    TASKS,
    NotTheSubmitter,
)
from solvent.runtime.state import Map, State
from solvent.runtime.trees import verify_path
from solvent.runtime.weights import CALLS, PER_ITEM

MAXIMUM_ORIGINS = 64
"""The most bases of one task."""
ITEM_CHARACTERS = 8
"""Characters of a tensor's name that take as long to hash and quote as a short item takes to decode."""


class Origin(Record):
    """The tensors of a task's start state that were shown to come from one base."""

    base: Hash
    """The id of the task that they come from."""
    end: Hash
    """The root of the base's final state, as claimed when they were traced."""
    tensors: U32
    """The number of those tensors."""
    last: U32
    """The index of the last of them in the start state."""


ORIGINS: Map[bytes, tuple[Origin, ...]] = PALLET.map("origins", Hash, tuple[Origin, ...])
"""Task -> the traced origins of its start state, in the order of that state's tensors."""


Footing = Literal["proven", "open", "fallen"]
"""The status of a task's ancestry: all bases have settled in the states that were taken (``proven``), some have yet to
(``open``), or one never will (``fallen``)."""
FOOTING_ORDER: tuple[Footing, ...] = ("proven", "open", "fallen")
FOOTINGS: Map[bytes, bool] = PALLET.map("footings", Hash, bool)
"""Settled task -> whether it is proven, if that was final when it settled. `find_footing` looks no further back."""


@PALLET.event
class StartTraced(Record):
    """The submitter proved that tensors of the task's start state come from the last checkpoint of another task, as
    when models are merged. That other task has a proof, but need not have settled."""

    task: Hash
    """The task's id."""
    base: Hash
    """The id of that other task."""
    tensors: U32
    """The number of those tensors."""


@PALLET.error
class WrongOrigin(DispatchError):
    """A tensor is not in both states at the given indices, or the base has no final state yet."""


class Shared(Record):
    """A tensor, with Merkle proofs that it is in both a task's start state and its base's final state."""

    name: str
    """Its name in the base."""
    dtype: str
    """Its element type."""
    shape: tuple[int, ...]
    """Its dimensions."""
    root: Hash
    """The Merkle root of its contents."""
    place: U32
    """Its index in the start state."""
    path: tuple[Hash, ...]
    """Its Merkle path in the start state."""
    base_place: U32
    """Its index in the base's final state."""
    base_path: tuple[Hash, ...]
    """Its Merkle path in the base's final state."""


class TraceStart(Record):
    """Prove that tensors of a task's start state come from the final state of another task."""

    task: Hash
    """The task's id."""
    base: Hash
    """The id of that other task."""
    prefix: str
    """What the task puts before each tensor's name in the base."""
    width: U32
    """The number of tensors in the start state."""
    base_width: U32
    """The number of tensors in the base's final state."""
    tensors: tuple[Shared, ...]
    """The shared tensors, by ascending index in the start state, and after all that were traced before."""


def _weigh(args: TraceStart) -> int:
    items = sum(
        len(tensor.shape) + (len(tensor.name) + len(tensor.dtype)) // ITEM_CHARACTERS for tensor in args.tensors
    )
    return CALLS["proofs.trace_start"] + CALLS["proofs.trace_start.tensor"] * len(args.tensors) + PER_ITEM * items


@PALLET.call(weight=_weigh)
def trace_start(ctx: Context, origin: bytes, args: TraceStart) -> None:
    """Enter a base into the lineage of a task that is not over."""
    task = tasks.require_task(ctx.state, args.task)
    if origin != task.submitter:
        raise NotTheSubmitter(f"task {args.task.hex()} was submitted by another account")
    if task.status in OVER:
        raise tasks.WrongStatus(f"the task is {task.status}: its bases can be recorded only while it is open")
    groups.require_reader(ctx, args.base, origin)
    known = ORIGINS.get(ctx.state, args.task) or ()
    end = find_end(ctx.state, args.base)
    if len(known) == MAXIMUM_ORIGINS or not args.tensors or len(args.prefix) > MAXIMUM_NAME:
        raise WrongOrigin(
            f"{len(args.tensors)} tensors of base {len(known) + 1}, after a prefix of {len(args.prefix)} characters: "
            f"at least 1, of at most {MAXIMUM_ORIGINS} bases, and at most {MAXIMUM_NAME}"
        )
    last = known[-1].last if known else -1
    for tensor in args.tensors:
        if tensor.place <= last:
            raise WrongOrigin(f"tensor {tensor.name!r} has index {tensor.place}, which is not after {last}")
        last = tensor.place
        _require_shared(task.spec.start, end, args, tensor)
    ORIGINS.put(ctx.state, args.task, (*known, Origin(base=args.base, end=end, tensors=len(args.tensors), last=last)))
    ctx.deposit(StartTraced(task=args.task, base=args.base, tensors=len(args.tensors)))


def _require_shared(start: bytes, end: bytes, args: TraceStart, tensor: Shared) -> None:
    """Raise `WrongOrigin` unless a tensor's paths lead to both state roots."""
    start_leaf = state_leaf(args.prefix + tensor.name, tensor.dtype, tensor.shape, tensor.root)
    base_leaf = state_leaf(tensor.name, tensor.dtype, tensor.shape, tensor.root)
    if not verify_path(start, args.width, tensor.place, start_leaf, tensor.path):
        raise WrongOrigin(f"{args.prefix + tensor.name!r} is not tensor {tensor.place} of the start {start.hex()}")
    if not verify_path(end, args.base_width, tensor.base_place, base_leaf, tensor.base_path):
        raise WrongOrigin(f"{tensor.name!r} is not tensor {tensor.base_place} of {end.hex()}, where the base ended")


def find_end(state: State, name: bytes) -> bytes:
    """Return the root of a task's final state, as settled or as its live proof claims. Raises `WrongOrigin`."""
    task = TASKS.get(state, name)
    proof = PROOFS.get(state, name)
    if task is not None and task.status == SETTLED:
        return task.final_root
    if task is not None and task.status in (PROVED, AUDITING, DISPUTED) and proof is not None:
        return proof.checkpoints[-1]
    raise WrongOrigin(f"task {name.hex()} is {task.status if task else 'unknown'}: it has no final state to start from")


def find_footing(state: State, name: bytes) -> Footing:
    """Return the worst `Footing` among all that a task descends from. A task without bases is proven."""
    return find_footings(state, (name,))[name]


def find_footings(state: State, names: Sequence[bytes]) -> dict[bytes, Footing]:
    """Return the footings of these tasks, reading each ancestor once. For readers of the chain: it has no weight."""
    judged: dict[tuple[bytes, bytes], tuple[Footing, bool]] = {}
    children: dict[bytes, list[bytes]] = {}
    footings: dict[bytes, Footing] = {}
    # Walk up to the ancestors, and judge each task by its direct bases.
    waiting = list(names)
    while waiting:
        task_id = waiting.pop()
        if task_id in footings:
            continue
        footings[task_id] = "proven"
        for base in _list_bases(state, task_id):
            base_id, end = base
            if base not in judged:
                judged[base] = _judge_base(state, base_id, end)
            footing, is_final = judged[base]
            footings[task_id] = max(footings[task_id], footing, key=FOOTING_ORDER.index)
            if not is_final:
                children.setdefault(base_id, []).append(task_id)
                waiting.append(base_id)
    # Walk back down, and pass each worse footing on.
    waiting = list(footings)
    while waiting:
        task_id = waiting.pop()
        for child in children.get(task_id, ()):
            if FOOTING_ORDER.index(footings[task_id]) > FOOTING_ORDER.index(footings[child]):
                footings[child] = footings[task_id]
                waiting.append(child)
    return footings


def _list_bases(state: State, task_id: bytes) -> list[tuple[bytes, bytes]]:
    """Return the tasks that a task starts from, each with the state that was taken."""
    task = TASKS.get(state, task_id)
    continued = [(task.spec.base, task.spec.start)] if task is not None and task.spec.base else []
    return continued + [(origin.base, origin.end) for origin in ORIGINS.get(state, task_id) or ()]


def _judge_base(state: State, base_id: bytes, end: bytes) -> tuple[Footing, bool]:
    """Return the footing that a base's state ``end`` gives, and whether the base's own ancestors can be ignored."""
    base = TASKS.get(state, base_id)
    is_proven = FOOTINGS.get(state, base_id)
    if base is None or is_proven is False or (base.status in OVER and base.final_root != end):
        return "fallen", True
    is_final = bool(is_proven) or not (base.spec.base or ORIGINS.contains(state, base_id))
    return "proven" if base.status == SETTLED else "open", is_final


def note_footing(ctx: Context, name: bytes) -> None:
    """Store the footing of a task that settles, if it has bases and they decide it."""
    judged = [_judge_base(ctx.state, *base) for base in _list_bases(ctx.state, name)]
    ctx.consume(CALLS["proofs.lineage"] * len(judged))
    if ("fallen", True) in judged:
        FOOTINGS.put(ctx.state, name, False)
    elif judged and all(judgement == ("proven", True) for judgement in judged):
        FOOTINGS.put(ctx.state, name, True)


def _prune(state: State, task_id: bytes, task: tasks.Task) -> None:
    """Prune the lineage of a task, unless it has settled."""
    if task.status != SETTLED:
        ORIGINS.delete(state, task_id)


tasks.PRUNERS.append(_prune)
