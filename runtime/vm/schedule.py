"""The recomputation schedule: the order in which a large step is computed, and where each buffer lies.

Footprints and deadlines of tasks with `Options.recompute` follow from it, and workers execute it. It changes no value.

1. A reshape shares the buffer of its source.
2. Sinks (`solvent.runtime.vm.blocks`) run as loops over blocks of rows. Neighbours share a loop where they can.
3. The forward pass, which ends at the loss, is cut into spans. Values that cross a cut are kept. Other activations are
   dropped, and computed again, once, when the backward pass first reads them (Chen et al. 2016, arXiv:1604.06174).
4. A new state tensor is copied over the old one as soon as that has no more readers.
5. The setup (`solvent.runtime.vm.step_setup`) comes first, and its results keep their buffers.
6. Buffers are placed in one arena by best fit.

The time to compute it is linear in the number of nodes, because `VISITS_PER_SOFTMAX` bounds the loops. For a deep
program that is too long for a block. So the chain assumes `MOST_WORK` and `most_launches`, and only workers compute it.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from solvent.runtime.commitments import element_count
from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.blocks import MATMULS, count_visits, describe_matmul, find_blocked, get_rows_shape, sums_rows
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.instructions import BLOCK
from solvent.runtime.vm.step_setup import Setup, find_setup

ALIGNMENT = 64
"""The alignment of every buffer in bytes, for the widest vectors and a cache line."""
BLOCK_ELEMENTS = 1 << 22
"""A block is as many rows of one matrix as fit into this: a multiple of 256, and at least 256."""
KEPT_BYTES = 1 << 30
"""Activations are recomputed only if the backward pass reads more than this."""
LARGE_STEP_BYTES = 1 << 31
"""A step whose values have more bytes than this together follows its schedule by default."""
CACHED = 10
MOST_WORK = 4
"""A program has no schedule if it would take more than this many times its gas, which is all that is paid."""
GAS_PER_LAUNCH = 1000
"""The scalar operations for which a deep program's loops may take one kernel call."""


class Loop(NamedTuple):
    """A loop over matrices, in blocks of rows."""

    matrices: int
    """The number of matrices."""
    rows: int
    """The rows of each."""
    block: int
    """The rows of one block."""
    inner: tuple[int, ...]
    """The blocked values that the loop computes."""


@dataclass(slots=True)
class Unit:
    """One item of a schedule: a node, a loop of nodes, or a copy.

    It never changes, but is not frozen, because that would make it slow to build.
    """

    nodes: tuple[int, ...]
    """The indices of its nodes; none for a copy."""
    reads: Sequence[int]
    """The stored values that it reads."""
    writes: Sequence[int]
    """The stored values that it writes."""
    sizes: Sequence[int]
    """The bytes of its buffers: one for each of ``writes`` and each blocked value, then two for each sink
    (`measure_scratch`)."""
    gas: int
    """Its scalar operations."""
    launches: int = 1
    """Its kernel calls."""
    loop: Loop | None = None
    """The loop's extent, if it is one."""


Call = tuple[Unit, Sequence[int], int]
"""A unit, the buffers of what it reads, and the first of its own consecutive buffers."""


@dataclass(frozen=True)
class Schedule:
    """A step as calls on buffers in one arena. The first buffers are the program's inputs, in order."""

    calls: Sequence[Call]
    """The calls, in the order of execution."""
    sizes: Sequence[int]
    """The bytes of each buffer."""
    offsets: Sequence[int]
    """Each buffer's offset in the arena."""
    source: Sequence[int]
    """For each value, the one whose buffer it shares, or itself."""
    results: dict[int, int]
    """Value of the next state or the metrics -> its buffer."""
    size: int
    """The arena's bytes."""
    read_only: int
    """The bytes at the arena's start, which hold the state tensors that no call writes."""
    gas: int
    """The scalar operations of all calls, recomputation included."""
    launches: int
    """The kernel calls of one step."""
    setup: int = 0
    """How many of the first calls need not run again while the read-only tensors stay the same."""


def compute_schedule(
    checked: CheckedProgram, block_elements: int = BLOCK_ELEMENTS, kept_bytes: int = KEPT_BYTES
) -> Schedule | None:
    """Return a program's schedule, or None if it exceeds `MOST_WORK`, its loops are too long, or it is deep and exceeds
    `most_launches`. The chain uses the defaults."""
    builder = _Builder(checked, block_elements)
    if not builder.build_units():
        return None
    schedule = builder.build_schedule(kept_bytes)
    if checked.is_deep and schedule.launches > most_launches(checked):
        return None
    return schedule if schedule.gas <= MOST_WORK * checked.gas else None


def most_launches(checked: CheckedProgram) -> int:
    """Return the most kernel calls of a deep program's step: two for each node and output, and those of its loops."""
    outputs = len(checked.state) + len(checked.program.metrics)
    return 2 * (len(checked.nodes) + outputs) + checked.gas // GAS_PER_LAUNCH


_CACHE: dict[bytes, Schedule | None] = {}
"""The schedules of the last `CACHED` programs, by root."""


def find_schedule(checked: CheckedProgram) -> Schedule | None:
    """Return the schedule that the chain assumes, if the program has one."""
    try:
        return _CACHE[checked.root]
    except KeyError:
        for root in list(_CACHE)[: 1 - CACHED]:
            _CACHE.pop(root, None)
        found = _CACHE[checked.root] = compute_schedule(checked)
        return found


def require_schedule(checked: CheckedProgram) -> Schedule:
    """Return the schedule that the chain assumes. Raises `ProgramError` if there is none."""
    found = find_schedule(checked)
    if found is None:
        raise ProgramError("the program would repeat too much work; submit it without the option `recompute`")
    return found


def prefers_recomputation(checked: CheckedProgram) -> bool:
    """Return whether a step is large, and has a schedule."""
    return checked.value_bytes > LARGE_STEP_BYTES and find_schedule(checked) is not None


def find_read_only(checked: CheckedProgram) -> list[int]:
    """Return the state inputs that a step never writes, such as frozen weights."""
    written = {name: value for name, value, _ in checked.state} if checked.continues else {}
    return [value for name, value, _ in checked.start_state if written.get(name, value) == value]


def measure_scratch(checked: CheckedProgram, node: int, position: int, loop: Loop) -> tuple[int, int]:
    """Return the bytes that a sink needs for the sum of one block of 256 rows, and for its result before the heads are
    joined; 0 for what it does not need. Its blocked operand is at ``position``."""
    size = checked.values[checked.node_starts[node]].bytes
    joins = checked.program.nodes[node].op in MATMULS and describe_matmul(checked, node).joins_heads
    adds = loop.block < loop.rows and sums_rows(checked, node, position)
    return size // loop.matrices if adds else 0, size if joins else 0


def aligned(size: int) -> int:
    return -(-size // ALIGNMENT) * ALIGNMENT


class Arena:
    """A best-fit allocator of offsets. Mutable: its ``size`` grows, and neighbouring holes are joined.

    Layers repeat their sizes, so a freed buffer first waits for a request of its own size. It becomes a hole when some
    request finds none.
    """

    def __init__(self, size: int = 0) -> None:
        self.size = size
        self._holes: list[tuple[int, int]] = []
        """(bytes, offset), ascending."""
        self._ends: dict[int, int] = {}
        self._starts: dict[int, int] = {}
        self._freed: dict[int, list[int]] = {}

    def take(self, wanted: int) -> int:
        """Return the offset of a buffer just freed, or of the smallest hole that fits, or else extend the arena."""
        if freed := self._freed.get(wanted):
            return freed.pop()
        for size, starts in self._freed.items():
            for start in starts:
                self._join(start, start + size)
        self._freed.clear()
        at = bisect_left(self._holes, (wanted, 0))
        if at == len(self._holes):
            start = self._starts.get(self.size, self.size)
            if start < self.size:
                self._close(start, self.size)
            self.size = start + wanted
            return start
        size, start = self._holes.pop(at)
        del self._ends[start], self._starts[start + size]
        if size > wanted:
            self._open(start + wanted, start + size)
        return start

    def give(self, start: int, size: int) -> None:
        """Free what `take` returned."""
        self._freed.setdefault(size, []).append(start)

    def _join(self, start: int, end: int) -> None:
        if end in self._ends:
            middle = end
            end = self._ends[end]
            self._close(middle, end)
        if start in self._starts:
            middle = start
            start = self._starts[start]
            self._close(start, middle)
        self._open(start, end)

    def _open(self, start: int, end: int) -> None:
        insort(self._holes, (end - start, start))
        self._ends[start] = end
        self._starts[end] = start

    def _close(self, start: int, end: int) -> None:
        del self._holes[bisect_left(self._holes, (end - start, start))], self._ends[start], self._starts[end]


class _Builder:
    """Mutable: the units of a program, and the calls so far."""

    def __init__(self, checked: CheckedProgram, block_elements: int) -> None:
        self.checked = checked
        self.block_elements = block_elements
        self.inputs = len(checked.program.inputs)
        self.blocked = find_blocked(checked, block_elements)
        self.setup = find_setup(checked, find_read_only(checked))
        if any(not self.blocked.isdisjoint(checked.program.nodes[node].inputs) for node in self.setup.nodes):
            self.setup = Setup([], [])
        self.setup_units: list[Unit] = []
        known = {kind: kind.bytes for kind in dict.fromkeys(checked.values)}
        self.bytes = [known[kind] for kind in checked.values]
        self.source = list(range(len(self.bytes)))
        self.units: list[Unit] = []
        self.maker = [-1] * len(self.bytes)
        """The unit that writes each stored value."""
        self.calls: list[Call] = []
        self.sizes = self.bytes[: self.inputs]
        self.last = [-1] * self.inputs
        """The last call that uses each buffer."""
        self.held = [*range(self.inputs), *[-1] * (len(self.bytes) - self.inputs)]
        """The buffer that holds each value now, or -1."""

    # -- Units ------------------------------------------------------------------------------------------------------

    def build_units(self) -> bool:
        """Turn the nodes into units. Return False if the loops exceed `VISITS_PER_SOFTMAX`."""
        checked = self.checked
        source = self.source
        units = self.units
        blocked = self.blocked
        visits = count_visits(checked)
        setup = set(self.setup.nodes)
        loops: list[tuple[int, tuple[int, int], dict[int, None]]] = []
        all_outputs = map(range, checked.node_starts, (*checked.node_starts[1:], len(source)))
        for index, (node, outputs) in enumerate(zip(checked.program.nodes, all_outputs, strict=True)):
            unit_index = len(units)
            if outputs[0] in blocked:
                continue
            if not blocked.isdisjoint(node.inputs):
                members = self._find_members(index)
                visits -= len(members)
                if visits < 0:
                    return False
                unit_index = self._join(loops, members, self._count_rows(index))
            elif node.op == "reshape" and self._is_canonical(node.inputs[0]):
                source[outputs[0]] = source[node.inputs[0]]
                continue
            else:
                reads = [source[value] for value in node.inputs]
                sizes = self.bytes[outputs.start : outputs.stop]
                unit = Unit((index,), reads, outputs, sizes, checked.node_gas[index])
                if index in setup:
                    self.setup_units.append(unit)
                    continue
                units.append(unit)
            for value in outputs:
                self.maker[value] = unit_index
        for unit_index, extent, members in loops:
            units[unit_index] = self._build_loop(tuple(sorted(members)), *extent)
        return True

    def _is_canonical(self, value: int) -> bool:
        """A reshape of an f32 input is not the input: it makes NaN canonical."""
        return value >= self.inputs or self.checked.values[value].dtype != "f32"

    def _find_members(self, sink: int) -> dict[int, None]:
        """Return a sink and the blocked nodes that it needs."""
        members = {sink: None}
        pending = [sink]
        while pending:
            for value in self.checked.program.nodes[pending.pop()].inputs:
                if value in self.blocked and (node := self.checked.producer(value)[0]) not in members:
                    members[node] = None
                    pending.append(node)
        return members

    def _count_rows(self, node: int) -> tuple[int, int]:
        """Return the number of matrices that a member of a loop goes through, and the rows of each."""
        record = self.checked.program.nodes[node]
        shape = get_rows_shape(self.checked, node)
        if record.op in MATMULS or record.op == "col_sum":
            shape = next((self.checked.values[value].shape for value in record.inputs if value in self.blocked), shape)
        return element_count(shape[:-2]), shape[-2]

    def _list_reads(self, members: Sequence[int] | dict[int, None]) -> list[int]:
        nodes = self.checked.program.nodes
        return [self.source[value] for node in members for value in nodes[node].inputs if value not in self.blocked]

    def _join(
        self,
        loops: list[tuple[int, tuple[int, int], dict[int, None]]],
        members: dict[int, None],
        extent: tuple[int, int],
    ) -> int:
        """Add a sink to the last loop if they share a node and its operands are there by then, or else start a loop.
        Return the loop's unit."""
        if loops:
            unit_index, others_extent, others = loops[-1]
            is_alike = extent == others_extent and any(node in others for node in members)
            if is_alike and all(self.maker[value] < unit_index for value in self._list_reads(members)):
                others.update(members)
                return unit_index
        loops.append((len(self.units), extent, members))
        self.units.append(Unit(nodes=(), reads=(), writes=(), sizes=(), gas=0))  # `build_units` replaces it
        return len(self.units) - 1

    def _build_loop(self, nodes: tuple[int, ...], matrices: int, rows: int) -> Unit:
        checked = self.checked
        extents = {node: self._count_rows(node)[0] for node in nodes}
        outputs = [(value, node) for node in nodes for value in checked.outputs(node)]
        row_bytes = {v: self.bytes[v] // (extents[node] * rows) for v, node in outputs if v in self.blocked}
        block = min(rows, max(1, 4 * self.block_elements // max(row_bytes.values()) // BLOCK) * BLOCK)
        loop = Loop(matrices, rows, block, tuple(row_bytes))
        writes = [value for value, _ in outputs if value not in self.blocked]
        sizes = [self.bytes[value] for value in writes] + [size * block for size in row_bytes.values()]
        launches = len(nodes) * matrices * -(-rows // block)
        for node in nodes:
            if checked.node_starts[node] not in self.blocked:
                position = [value in self.blocked for value in checked.program.nodes[node].inputs].index(True)
                sum_bytes, heads_bytes = measure_scratch(checked, node, position, loop)
                sizes += [sum_bytes, heads_bytes]
                launches += (2 * matrices * -(-rows // BLOCK) if sum_bytes else 0) + bool(heads_bytes)
        gas = sum(checked.node_gas[node] * (matrices // own) for node, own in extents.items())
        return Unit(nodes, self._list_reads(nodes), writes, sizes, gas, launches, loop)

    # -- Calls ------------------------------------------------------------------------------------------------------

    def build_schedule(self, kept_bytes: int) -> Schedule:
        program = self.checked.program
        held = self.held
        forward_units = self._count_forward_units()
        for unit in self.setup_units:
            self._call(unit)
        commits = self._begin_commits()
        for unit in self.units[:forward_units]:
            self._call(unit)
        for value in self._find_dropped(forward_units, kept_bytes):
            held[value] = -1
        for unit in self.units[forward_units:]:
            for value in unit.reads:
                if held[value] < 0:
                    self._recompute(value)
            self._call(unit)
        results = {entry.value: held[self.source[entry.value]] for entry in (*program.state, *program.metrics)}
        copies = self._place_commits(commits)
        # A state that continues is copied over the old one, so its buffers need not outlive the step.
        outliving = program.metrics if self.checked.continues else (*program.state, *program.metrics)
        for entry in outliving:
            self.last[results[entry.value]] = len(self.calls)
        for value in self.setup.kept:
            self.last[held[self.source[value]]] = len(self.calls)
        return self._place(copies, results)

    def _call(self, unit: Unit) -> None:
        held = self.held
        last = self.last
        at = len(self.calls)
        first = len(self.sizes)
        reads = [held[value] for value in unit.reads]
        for buffer in reads:
            last[buffer] = at
        for buffer, value in enumerate(unit.writes, first):
            held[value] = buffer
        self.sizes += unit.sizes
        last += [at] * len(unit.sizes)
        self.calls.append((unit, reads, first))

    def _recompute(self, value: int) -> None:
        """Call the units that lead from what is held to a dropped value."""
        found = {self.maker[value]}
        pending = [self.maker[value]]
        while pending:
            for read in self.units[pending.pop()].reads:
                if self.held[read] < 0 and self.maker[read] not in found:
                    found.add(self.maker[read])
                    pending.append(self.maker[read])
        for unit_index in sorted(found):
            self._call(self.units[unit_index])

    def _count_forward_units(self) -> int:
        """Return the number of units of the forward pass: up to the metric ``loss``, or else the first metric."""
        metrics = {entry.name: entry.value for entry in self.checked.program.metrics}
        loss = metrics.get("loss", next(iter(metrics.values()), None))
        return 0 if loss is None else self.maker[self.source[loss]] + 1

    def _find_dropped(self, forward_units: int, kept_bytes: int) -> list[int]:
        """Cut the forward pass into spans, and return the values that no later span reads.

        A span ends once its ``saved`` bytes, which the backward pass reads, and the bytes ``crossing`` its end satisfy
        saved^2 >= total * crossing. So cuts fall where little crosses, and together keep no more than a span saves.
        """
        size = self.bytes
        maker = self.maker
        program = self.checked.program
        needed = {
            value: None
            for unit in self.units[forward_units:]
            for value in unit.reads
            if 0 <= maker[value] < forward_units
        }
        total = sum([size[value] for value in needed])
        if total <= kept_bytes:
            return []
        last = {value: unit_index for unit_index, unit in enumerate(self.units[:forward_units]) for value in unit.reads}
        leaving = {self.source[entry.value] for entry in (*program.state, *program.metrics)}
        dropped: list[int] = []
        span: list[int] = []
        live: dict[int, int] = {}
        saved = crossing = 0
        for unit_index, unit in enumerate(self.units[:forward_units]):
            for value in unit.reads:
                if last[value] == unit_index:
                    crossing -= live.pop(value, 0)
            for value in unit.writes:
                span.append(value)
                if value in needed:
                    saved += size[value]
                if value in last:
                    live[value] = size[value]
                    crossing += size[value]
            if saved and saved * saved >= total * crossing:
                dropped += [value for value in span if value not in live and value not in leaving]
                span = []
                live = {}
                saved = 0
                crossing = 0
        return dropped

    # -- State and buffers ------------------------------------------------------------------------------------------

    def _begin_commits(self) -> list[tuple[int, int]]:
        """Return (input, new value) of the state tensors that change. Inputs that leave the step as something else than
        themselves are copied first, because a commit may overwrite them."""
        if not self.checked.continues:
            return []
        pairs = zip(self.checked.start_state, self.checked.state, strict=True)
        commits = [(old, self.source[new]) for (_, old, _), (_, new, _) in pairs if old != new]
        written = {old for old, _ in commits}
        metrics = [self.source[entry.value] for entry in self.checked.program.metrics]
        for value in dict.fromkeys([new for _, new in commits] + metrics):
            if value in written:
                self._call(Unit((), (value,), (value,), (self.bytes[value],), 0))
        return commits

    def _place_commits(self, commits: Sequence[tuple[int, int]]) -> dict[int, list[Call]]:
        """Return the copies of new state tensors over the old ones, by the call that they follow."""
        firsts = [first for _, _, first in self.calls]
        copies: dict[int, list[Call]] = {}
        for old, new in commits:
            buffer = self.held[new]
            at = max(self.last[old], bisect_right(firsts, buffer) - 1, len(self.setup_units) - 1)
            self.last[buffer] = max(self.last[buffer], at)
            copies.setdefault(at, []).append((Unit((), (new,), (), (), 0), (buffer,), old))
        return copies

    def _place(self, copies: dict[int, list[Call]], results: dict[int, int]) -> Schedule:
        """Give each buffer an offset in the arena, insert the copies, and return the schedule."""
        aligned_sizes = [-(-size // ALIGNMENT) * ALIGNMENT for size in self.sizes]
        offsets = [0] * len(self.sizes)
        arena = Arena()
        constant = find_read_only(self.checked)
        for value in dict.fromkeys([*constant, *range(self.inputs)]):
            offsets[value] = arena.take(aligned_sizes[value])
        freed_after: list[list[int]] = [[] for _ in range(len(self.calls) + 1)]
        for buffer in range(self.inputs, len(aligned_sizes)):
            if aligned_sizes[buffer]:
                freed_after[self.last[buffer]].append(buffer)
        calls = copies.get(-1, [])
        for at, call in enumerate(self.calls):
            unit, _, first_buffer = call
            for buffer in range(first_buffer, first_buffer + len(unit.sizes)):
                offsets[buffer] = arena.take(aligned_sizes[buffer]) if aligned_sizes[buffer] else arena.size
            calls.append(call)
            if at in copies:
                calls += copies[at]
            for buffer in freed_after[at]:
                arena.give(offsets[buffer], aligned_sizes[buffer])
        gas = sum([call[0].gas for call in calls])
        launches = sum([call[0].launches for call in calls])
        read_only = sum([aligned_sizes[value] for value in constant])
        setup = len(self.setup_units)
        return Schedule(
            calls=calls,
            sizes=self.sizes,
            offsets=offsets,
            source=self.source,
            results=results,
            size=arena.size,
            read_only=read_only,
            gas=gas,
            launches=launches,
            setup=setup,
        )
