"""What a task takes of a worker's machine at most, and which workers have that much (`workers.set_limits`).

It follows from the spec and the programs alone, and is fixed with the submission: nothing that a submitter does later
changes who stands for its draws. Workers reserve by the same figures, so that who is drawn has the room.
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
        """The least limits with which a worker can do the task in that role."""
        kept = self.checkpoints if role == workers.SOLVER else 0
        return workers.Limits(self.memory, min(self.disk + kept, MAXIMUM_AMOUNT))


FOOTPRINTS: Map[bytes, Footprint] = PALLET.map("footprints", Hash, Footprint)
"""Task -> what it takes; none for those that were submitted under version 1 of the rules."""


def compute_footprint(spec: TaskSpec, programs: Sequence[CheckedProgram], start: Sequence[Item] = ()) -> Footprint:
    """What a task takes that runs these ``programs``, the training first, and ``start``s from these tensors. Samples
    stay on the disk; there is one checkpoint more than there are segments of training."""
    table = scalar_bytes(spec)
    step = max(sum(value.bytes for value in program.values) for program in programs)
    states = [state_bytes(program) + FILE_HEADER for program in programs]
    memory = 2 * (table + max(states)) + STEP_COPIES * step
    disk = sum(field_bytes(spec)) + FILE_HEADER + table + sum(item.size for item in start)
    return Footprint(*(min(size, MAXIMUM_AMOUNT) for size in (memory, disk, segment_count(spec) * states[0])))


def with_room(state: State, task: bytes, role: str, asks: list[workers.Ask]) -> list[workers.Ask]:
    """Of these workers in a role, those whose limits a task fits into, and those who have stated none."""
    footprint = FOOTPRINTS.get(state, task)
    return [ask for ask in asks if has_room(state, footprint, ask.account, role)]


def has_room(state: State, footprint: Footprint | None, account: bytes, role: str) -> bool:
    """Whether a task fits into a worker's limits, or either is unknown."""
    limits = workers.LIMITS.get(state, (account, role))
    return footprint is None or limits is None or limits.covers(footprint.of(role))
