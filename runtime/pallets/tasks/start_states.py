"""Start states: the final state of a settled task, the *base*, or uploaded tensors.

The submitter gives the root of each tensor, and the first program gives their names, dtypes and shapes. Together these
must hash to `TaskSpec.start`, which must be the base's final root if there is a base. So a program that does not fit
the state is refused, and holders and workers are asked for no other tensors.

A task proves only what it made of its start. If an exact task continues a tolerant one, that start is still known only
within the base's tolerance.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.commitments import state_tree, tensor_bytes
from solvent.runtime.pallets import blobs
from solvent.runtime.pallets.tasks.spec import TaskSpec
from solvent.runtime.pallets.tasks.storage import SETTLED, TASKS, Task, WrongBase
from solvent.runtime.state import State
from solvent.runtime.vm.check import CheckedProgram


def require_base(state: State, spec: TaskSpec) -> Task:
    """Return the settled task that a continued one starts from. Raises `WrongBase`."""
    base: Task | None = TASKS.get(state, spec.base)
    if base is None:
        raise WrongBase(f"there is no task {spec.base.hex()} to continue")
    if base.status != SETTLED:
        raise WrongBase(f"task {spec.base.hex()} is {base.status}; only a settled one has a proven state to start from")
    if base.final_root != spec.start:
        raise WrongBase(f"task {spec.base.hex()} ended in {base.final_root.hex()}, not in {spec.start.hex()}")
    return base


def check_start(state: State, spec: TaskSpec, first: CheckedProgram, roots: Sequence[bytes]) -> tuple[blobs.Item, ...]:
    """Return the tensors of the state that a task starts from, sorted by name.

    ``first`` is the init program, or the training program where there is none; the submitter's ``roots`` are those of
    the tensors that it reads. Raises `WrongBase` unless they make the start in the spec, in which the base ended.
    """
    if spec.base:
        require_base(state, spec)
    tensors = first.start_state
    sizes = [tensor_bytes(kind.dtype, kind.shape) for _, _, kind in tensors]
    if len(roots) != len(tensors):
        raise WrongBase(f"{len(roots)} tensors to start from; the program reads {len(tensors)} of {sum(sizes)} bytes")
    named = zip(tensors, roots, strict=True)
    actual = state_tree((name, kind.dtype, kind.shape, root) for (name, _, kind), root in named).root
    if actual != spec.start:
        raise WrongBase(
            f"the {len(tensors)} tensors of {sum(sizes)} bytes that the program reads make state {actual.hex()}, not "
            f"{spec.start.hex()}, which the task starts from: names, dtypes, shapes and content must all agree"
        )
    return tuple(blobs.Item(root=root, size=size) for root, size in zip(roots, sizes, strict=True))
