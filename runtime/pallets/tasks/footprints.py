"""Footprints: the most memory and disk that a task needs, and which workers have that much (`workers.set_limits`).

A footprint follows from the spec and the programs, and is fixed at submission, so a submitter cannot change a draw's
candidates later. Workers reserve by the same numbers. For a deep program that recomputes, the chain has only a lower
bound (`bound_footprint`), so a drawn worker may still have to decline.

The programs of a plan share the memory for their values, so the largest counts. Only their bookkeeping adds up.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from solvent.runtime.codec import U63, Hash, Record
from solvent.runtime.pallets import workers
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.tasks.outlines import (
    Outline,
    ScheduleFacts,
    Training,
    bound_schedule,
    build_outline,
    measure_schedule,
)
from solvent.runtime.pallets.tasks.pricing import (
    MAXIMUM_AMOUNT,
    checkpoint_bytes,
    field_bytes,
    scalar_bytes,
    state_bytes,
)
from solvent.runtime.pallets.tasks.spec import Options, TaskSpec, segment_count
from solvent.runtime.pallets.tasks.storage import PALLET
from solvent.runtime.state import Map, State
from solvent.runtime.vm.check import CheckedProgram, Summary

FILE_HEADER = 1024 * 1024
"""The allowance for the header of a file of tensors, in bytes."""
DEEP_FILE_HEADER = 4 * FILE_HEADER
"""That for the state of a deep program, which has more tensors."""
STEP_COPIES = 3
"""Copies of a step's values that may be in memory: one for training, and two for its trace in a dispute."""
STATE_COPIES = 3
"""With a schedule, the copies of a state besides the resident one: a segment's start, the state before a disputed
step, and one that is being hashed or saved. Frozen weights need one fewer, or none if they are uploaded."""
TREE_SHARE = 64
"""A dispute holds the hashes of two values' chunks, each 1/128 of its bytes."""
LAUNCH_BYTES = 2048
"""A worker's bookkeeping for each kernel call."""
NODE_BYTES = 3072
"""A worker's bookkeeping for each node of a program."""
BUFFER_BYTES = 8 * 1024 * 1024
"""A worker's buffers for hashing."""


class Footprint(Record):
    """The most memory and disk that a task needs, in bytes."""

    memory: U63
    """The memory of any worker that computes the task."""
    disk: U63
    """The disk for its samples, step scalars and start state, and for the checkpoints that the verifier of a full audit
    keeps."""
    checkpoints: U63
    """The further disk in which the solver keeps all checkpoints."""

    def of(self, role: str) -> workers.Limits:
        """Return the least limits with which a worker can do the task in that role."""
        checkpoints = self.checkpoints if role == workers.SOLVER else 0
        return workers.Limits(memory=self.memory, disk=min(self.disk + checkpoints, MAXIMUM_AMOUNT))


FOOTPRINTS: Map[bytes, Footprint] = PALLET.map("footprints", Hash, Footprint)
"""Task -> its footprint. Tasks that were submitted under runtime version 1 have none."""


def compute_footprint(
    spec: TaskSpec, programs: Sequence[Training], start: Sequence[Item] = (), recompute: bool = False
) -> Footprint:
    """Return the footprint of a task with these ``programs``, the training first, and these ``start`` tensors.
    Samples stay on disk. ``recompute`` is the task's option of that name."""
    return _build_footprint(spec, programs, start, recompute, measure_schedule)


def bound_footprint(spec: TaskSpec, programs: Sequence[Training], start: Sequence[Item], recompute: bool) -> Footprint:
    """Return the footprint that the chain stores: `compute_footprint`, without computing a deep program's schedule."""
    return _build_footprint(spec, programs, start, recompute, bound_schedule)


def include_audit(footprint: Footprint, spec: TaskSpec, options: Options) -> Footprint:
    """Return a footprint with the checkpoints that the verifier of a full audit computes and keeps. The solver needs
    as much as before."""
    if not options.full_audit:
        return footprint
    states = segment_count(spec)
    kept = footprint.checkpoints * (-(-(states - 1) // spec.verifiers) + 1) // states
    disk = min(footprint.disk + kept, MAXIMUM_AMOUNT)
    return Footprint(memory=footprint.memory, disk=disk, checkpoints=footprint.checkpoints - kept)


def _measure_schedules(outline: Outline, measure: Callable[[CheckedProgram], ScheduleFacts]) -> int:
    """Return the memory of the arena that a program, or those of a plan, run in, and of their kernel calls."""
    schedules = [measure(outline.first), *(facts.schedule for facts in outline.others)]
    launches = sum(schedule.launches for schedule in schedules)
    return max(schedule.arena for schedule in schedules) + LAUNCH_BYTES * launches


def _allow_header(program: CheckedProgram) -> int:
    return DEEP_FILE_HEADER if program.is_deep else FILE_HEADER


def _build_footprint(
    spec: TaskSpec,
    trainings: Sequence[Training],
    start: Sequence[Item],
    recompute: bool,
    measure: Callable[[CheckedProgram], ScheduleFacts],
) -> Footprint:
    outlines = [build_outline(training, recompute, measure) for training in trainings]
    programs = [outline.first for outline in outlines]
    summaries = [program.summary for program in programs] + [facts.summary for facts in outlines[0].others]
    scalars = scalar_bytes(spec)
    state_sizes = [state_bytes(program) + _allow_header(program) for program in programs]
    if recompute:
        memory = 2 * scalars + _measure_besides_schedules(programs, summaries)
        memory += sum(_measure_schedules(outline, measure) for outline in outlines)
    else:
        memory = 2 * (scalars + max(state_sizes)) + STEP_COPIES * max(summary.value_bytes for summary in summaries)
        memory += NODE_BYTES * sum(facts.summary.nodes for facts in outlines[0].others)
    disk = sum(field_bytes(spec)) + FILE_HEADER + scalars + sum(item.size for item in start)
    init = programs[1] if recompute and len(programs) > 1 else None
    checkpoint = checkpoint_bytes(programs[0], init, Options(recompute=recompute)) + _allow_header(programs[0])
    return Footprint(
        memory=min(memory, MAXIMUM_AMOUNT),
        disk=min(disk, MAXIMUM_AMOUNT),
        checkpoints=min(segment_count(spec) * checkpoint, MAXIMUM_AMOUNT),
    )


def _measure_besides_schedules(programs: Sequence[CheckedProgram], summaries: Sequence[Summary]) -> int:
    """Return the further memory of a worker that follows the schedules of a training and of its init program.

    :param summaries: those of ``programs``, and of a plan's further programs.
    """
    train = programs[0]
    first = programs[-1]
    # A tensor is frozen if a step returns its input. It is uploaded if the first program does so too.
    frozen = {name for (name, old, _), (_, new, _) in zip(train.start_state, train.state, strict=True) if old == new}
    inputs = len(first.program.inputs)
    uploaded = {value: kind.bytes for name, value, kind in first.state if name in frozen and value < inputs}
    uploaded_bytes = sum(uploaded.values())
    generated_bytes = sum(kind.bytes for name, _, kind in train.state if name in frozen) - uploaded_bytes
    copies = STATE_COPIES * (state_bytes(train) - uploaded_bytes) - generated_bytes
    memory = BUFFER_BYTES + copies - (uploaded_bytes if first is not train else 0)
    memory += NODE_BYTES * sum(summary.nodes for summary in summaries)
    largest_value = max(summary.largest_value for summary in summaries)
    return memory + largest_value // TREE_SHARE


def filter_by_footprint(state: State, task: bytes, role: str, asks: list[workers.Ask]) -> list[workers.Ask]:
    """Return the asks of the workers whose limits fit the task, or who have stated none."""
    footprint = FOOTPRINTS.get(state, task)
    return [ask for ask in asks if fits_limits(state, footprint, ask.account, role)]


def fits_limits(state: State, footprint: Footprint | None, account: bytes, role: str) -> bool:
    """Return whether a task fits into a worker's limits, or either is unknown."""
    limits = workers.LIMITS.get(state, (account, role))
    return footprint is None or limits is None or limits.covers(footprint.of(role))
