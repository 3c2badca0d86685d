"""Footprints: the most memory and disk that a task needs, and which workers have that much (`workers.set_limits`).

A footprint follows from the spec and the programs, and is fixed at submission, so a submitter cannot change a draw's
candidates later. Workers reserve by the same numbers.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import U63, Hash, Record
from solvent.runtime.pallets import workers
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT, field_bytes, scalar_bytes, state_bytes
from solvent.runtime.pallets.tasks.spec import TaskSpec, segment_count
from solvent.runtime.pallets.tasks.storage import PALLET
from solvent.runtime.state import Map, State
from solvent.runtime.vm.check import CheckedProgram

FILE_HEADER = 1024 * 1024
"""Bytes that a file of tensors may have besides them."""
STEP_COPIES = 3
"""Times that a step's values may be in memory: for training, and twice for the trace of a step in a dispute."""


class Footprint(Record):
    """Bytes of ``memory`` and of ``disk`` for everybody who computes a task; its solver keeps ``checkpoints``, too."""

    memory: U63
    disk: U63
    checkpoints: U63

    def of(self, role: str) -> workers.Limits:
        """Return the least limits with which a worker can do the task in that role."""
        kept = self.checkpoints if role == workers.SOLVER else 0
        return workers.Limits(self.memory, min(self.disk + kept, MAXIMUM_AMOUNT))


FOOTPRINTS: Map[bytes, Footprint] = PALLET.map("footprints", Hash, Footprint)
"""Task -> what it takes; none for those that were submitted under runtime version 1."""


def compute_footprint(spec: TaskSpec, programs: Sequence[CheckedProgram], start: Sequence[Item] = ()) -> Footprint:
    """Return the footprint of a task with these ``programs``, the training program first, and these ``start`` tensors.
    Samples stay on disk."""
    table = scalar_bytes(spec)
    step = max(sum(value.bytes for value in program.values) for program in programs)
    states = [state_bytes(program) + FILE_HEADER for program in programs]
    memory = 2 * (table + max(states)) + STEP_COPIES * step
    disk = sum(field_bytes(spec)) + FILE_HEADER + table + sum(item.size for item in start)
    return Footprint(*(min(size, MAXIMUM_AMOUNT) for size in (memory, disk, segment_count(spec) * states[0])))


def with_room(state: State, task: bytes, role: str, asks: list[workers.Ask]) -> list[workers.Ask]:
    """Return the asks of the workers whose limits fit the task, or who have stated none."""
    footprint = FOOTPRINTS.get(state, task)
    return [ask for ask in asks if has_room(state, footprint, ask.account, role)]


def has_room(state: State, footprint: Footprint | None, account: bytes, role: str) -> bool:
    """Return whether a task fits into a worker's limits, or either is unknown."""
    limits = workers.LIMITS.get(state, (account, role))
    return footprint is None or limits is None or limits.covers(footprint.of(role))
