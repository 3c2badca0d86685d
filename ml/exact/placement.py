"""Memory planning: assigns a buffer to each value of a step.

The *compact* placement reuses a buffer after its last reader (liveness), lets element-wise operators overwrite a dying
input, and updates state tensors in place. The *open* placement gives every value its own buffer, for traces and for
tests that tamper with values.
"""

from __future__ import annotations

from bisect import bisect_left, insort

from solvent.ml.exact.backend import Instruction, Placement
from solvent.ml.exact.scheduling import build_copy
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.schedule import aligned, find_read_only
from solvent.runtime.vm.step_setup import find_setup

SMALL_CONSTANT = 64 * 1024
"""A ``fill`` of at most this many bytes is computed once and keeps its buffer."""


class _FreeList:
    """Mutable: the holes of the arena, neighbours joined."""

    def __init__(self, placement: Placement) -> None:
        self.placement = placement
        self._holes: list[tuple[int, int]] = []
        """(size, offset), ascending."""
        self._end_at: dict[int, int] = {}
        self._start_at: dict[int, int] = {}

    def take(self, byte_count: int) -> int:
        """Take the smallest hole that is large enough, or extend the arena."""
        wanted = aligned(byte_count)
        at = bisect_left(self._holes, (wanted, 0))
        if at == len(self._holes):
            return self.placement.extend(byte_count)
        size, start = self._holes[at]
        self._close(start, start + size)
        self._open(start + wanted, start + size)
        return start

    def give(self, offset: int, byte_count: int) -> None:
        start, end = offset, offset + aligned(byte_count)
        if start in self._start_at:
            start = self._start_at[start]
            self._close(start, offset)
        if end in self._end_at:
            middle, end = end, self._end_at[end]
            self._close(middle, end)
        self._open(start, end)

    def _open(self, start: int, end: int) -> None:
        if start < end:
            insort(self._holes, (end - start, start))
            self._end_at[start] = end
            self._start_at[end] = start

    def _close(self, start: int, end: int) -> None:
        del self._holes[bisect_left(self._holes, (end - start, start))], self._end_at[start], self._start_at[end]


def place_separately(checked: CheckedProgram, instructions: list[Instruction]) -> Placement:
    """Give every value its own buffer."""
    placement = Placement([0] * len(checked.values))
    for value, tensor in enumerate(checked.values):
        placement.offset[value] = placement.extend(tensor.bytes)
    placement.schedule = list(instructions)
    return placement


def place_compactly(checked: CheckedProgram, instructions: list[Instruction]) -> Placement:
    """Reuse buffers by liveness. The next state is written where the program reads its state."""
    return _Compact(checked, instructions).place()


class _Compact:
    """Mutable: the state of one compact placement. A *storage* is a buffer with its last use; aliases share one."""

    def __init__(self, checked: CheckedProgram, instructions: list[Instruction]) -> None:
        self.checked = checked
        self.setup = find_setup(checked, find_read_only(checked))
        self.nodes = list(dict.fromkeys([*self.setup.nodes, *range(len(instructions))]))
        self.instructions = [instructions[node] for node in self.nodes]
        self.placement = Placement([-1] * len(checked.values))
        self.free = _FreeList(self.placement)
        self.root = list(range(len(checked.values)))
        self.pinned: set[int] = set()
        """Storages that keep their buffer from step to step."""
        self.state_name = {value: name for name, value, _ in checked.start_state if checked.continues}
        self.next_state = {name: value for name, value, _ in checked.state}

    def place(self) -> Placement:
        inputs = len(self.checked.program.inputs)
        for value in find_read_only(self.checked):
            self._pin(value)
        self.placement.read_only = self.placement.size
        for value in range(inputs):
            if value not in self.pinned:
                self._pin(value)
        moved = [self._alias_or_keep(index) for index in range(len(self.instructions))]
        last_use = self._last_uses()
        for storage in dict.fromkeys(self.root[value] for value in self.setup.kept):
            if storage not in self.pinned:
                self._pin(storage)
        self.placement.setup = sum(moved[: len(self.setup.nodes)])
        dying: dict[int, list[int]] = {}
        for storage, index in last_use.items():
            dying.setdefault(index, []).append(storage)
        for index, instruction in enumerate(self.instructions):
            if moved[index]:
                self._place_outputs(index, instruction, last_use)
            for storage in dying.get(index, ()):
                if storage not in self.pinned and self.placement.offset[storage] >= 0:
                    self.free.give(self.placement.offset[storage], self.checked.values[storage].bytes)
        for value in range(len(self.root)):
            self.placement.offset[value] = self.placement.offset[self.root[value]]
        metrics = (entry.value for entry in self.checked.program.metrics)
        self.placement.early_metrics = [value for value in metrics if self.root[value] in self.state_name]
        self._commit()
        return self.placement

    def _pin(self, value: int) -> None:
        self.placement.offset[value] = self.placement.extend(self.checked.values[value].bytes)
        self.pinned.add(value)

    def _alias_or_keep(self, index: int) -> bool:
        """Return whether the instruction has to run. A reshape of a canonical value needs no work and shares its
        storage."""
        instruction = self.instructions[index]
        if self.checked.program.nodes[self.nodes[index]].op != "reshape":
            return True
        source, target = instruction.inputs[0], instruction.outputs[0]
        made_here = source >= len(self.checked.program.inputs)
        if self.checked.values[source].dtype == "f32" and not made_here:
            return True
        self.root[target] = self.root[source]
        return False

    def _last_uses(self) -> dict[int, int]:
        """Storage -> index of the last instruction that touches it; the end of the step for what leaves it."""
        last: dict[int, int] = {}
        for index, instruction in enumerate(self.instructions):
            for value in (*instruction.inputs, *instruction.outputs):
                last[self.root[value]] = index
        for entry in (*self.checked.program.state, *self.checked.program.metrics):
            last[self.root[entry.value]] = len(self.instructions)
        # A value can be made and die in one instruction (an unused statistic); state read by nobody has no use.
        return last

    def _place_outputs(self, index: int, instruction: Instruction, last_use: dict[int, int]) -> None:
        taken: set[int] = set()
        for position, value in enumerate(instruction.outputs):
            if value in self.pinned:  # a result of the setup
                continue
            over = self._overwritten(index, instruction, position, value, last_use, taken)
            if over is not None:
                taken.add(over)
                self.placement.offset[value] = self.placement.offset[over]
                if over in self.pinned:
                    self.pinned.add(value)
                else:
                    last_use[over] = -1
                    self.pinned.add(over)  # its place now belongs to the output, which frees it
            elif instruction.op == "fill" and self.checked.values[value].bytes <= SMALL_CONSTANT:
                self._pin(value)
                self.placement.once.append(instruction)
                return
            else:
                self.placement.offset[value] = self.free.take(self.checked.values[value].bytes)
        self.placement.schedule.append(instruction)

    def _overwritten(
        self, index: int, instruction: Instruction, position: int, value: int, last_use: dict[int, int], taken: set[int]
    ) -> int | None:
        """Return the storage of an input that this output may overwrite, if any, preferring its own state buffer."""
        dying = None
        for output, source in instruction.in_place:
            if output != position:
                continue
            storage = self.root[instruction.inputs[source]]
            same_size = self.checked.values[storage].bytes == self.checked.values[value].bytes
            if storage in taken or not same_size or last_use[storage] != index:
                continue
            name = self.state_name.get(storage)
            if storage in self.pinned and name is not None and self.next_state.get(name) == value:
                return storage
            if dying is None and storage not in self.pinned:
                dying = storage
        return dying

    def _commit(self) -> None:
        """Copy the next state over the current one, through temporaries if copies could overlap."""
        inputs = len(self.checked.program.inputs)
        home = {name: value for value, name in self.state_name.items()}
        aside: list[Instruction] = []
        final: list[Instruction] = []
        for name, value in self.next_state.items():
            target = home.get(name)
            if target is None or self.placement.offset[value] == self.placement.offset[target]:
                continue
            source = value
            if self.root[value] < inputs:
                self.placement.offset.append(self.placement.extend(self.checked.values[value].bytes))
                source = len(self.placement.offset) - 1
                aside.append(_copy(self.checked, value, source))
            final.append(_copy(self.checked, source, target))
        self.placement.schedule += [*aside, *final]


def _copy(checked: CheckedProgram, source: int, target: int) -> Instruction:
    return build_copy(checked.values[min(source, target)].bytes, source, target)
