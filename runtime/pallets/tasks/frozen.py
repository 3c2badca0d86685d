"""Frozen tensors, which a task can leave out of its demanded states (`options.submit_with_frozen`).

A tensor is *frozen* if the init program, if any, passes it through from the start state, and a step returns it as it
is. So every true checkpoint has it under the root that the submitter gave, and that `TaskSpec.start` commits to. An
answer to a demand still lists all roots, and must list that one (`disputes.demands`). Whoever has the start and the
placed tensors can then put the registered state together, and a solver that changed a frozen tensor has no answer.

Nobody can demand the frozen tensors. Workers fetch them as they fetch the samples: before they accept a job.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.pallets import blobs, system
from solvent.runtime.pallets.tasks.spec import EXACT, TaskSpec, compute_task_id
from solvent.runtime.pallets.tasks.storage import FROZEN, NEEDS, STARTS, InvalidSpec
from solvent.runtime.state import State
from solvent.runtime.vm.check import CheckedProgram

FROZEN_SINCE = 7
"""The first runtime version in which demands can leave frozen tensors out. Earlier workers expect every tensor."""


def locate_frozen(program: CheckedProgram, init: CheckedProgram | None) -> list[int | None]:
    """Return the index in the start state of each tensor of a training's state; None for one that is not frozen."""
    first = init or program
    start_indexes = {value: index for index, (_, value, _) in enumerate(first.start_state)}
    tensors = zip(first.state, program.start_state, program.state, strict=True)
    return [
        start_indexes.get(initial) if read == written else None
        for (_, initial, _), (_, read, _), (_, written, _) in tensors
    ]


def list_changing_sizes(program: CheckedProgram, frozen: Sequence[int | None]) -> list[int]:
    """Return the bytes of each tensor that is not ``frozen``, which is a result of `locate_frozen`."""
    return [kind.bytes for (_, _, kind), index in zip(program.state, frozen, strict=True) if index is None]


def store_frozen(state: State, spec: TaskSpec, program: CheckedProgram, init: CheckedProgram | None) -> None:
    """Store the roots of a new task's frozen tensors, and keep out the workers that do not know of them.

    :raises InvalidSpec: if the task is tolerant or has no frozen tensor, or the others cannot be placed.
    """
    if spec.mode != EXACT:
        raise InvalidSpec("only the demands of an exact task can leave frozen tensors out, and this one is tolerant")
    frozen = locate_frozen(program, init)
    sizes = list_changing_sizes(program, frozen)
    if len(sizes) == len(frozen):
        raise InvalidSpec("training keeps no tensor of this task's start state: use `tasks.submit_with_requirements`")
    limits = system.parameters(state).blobs
    if not blobs.fits_placement(limits, sizes):
        raise InvalidSpec(
            f"training changes {sum(sizes):,} bytes in {len(sizes):,} tensors; a demand covers 1 to "
            f"{limits.maximum_bytes:,} bytes in at most {limits.maximum_items:,}"
        )
    task_id = compute_task_id(spec)
    start = STARTS.get(state, task_id) or ()
    FROZEN.put(state, task_id, tuple(b"" if index is None else start[index].root for index in frozen))
    NEEDS.put(state, task_id, max(NEEDS.get(state, task_id) or 0, FROZEN_SINCE))
