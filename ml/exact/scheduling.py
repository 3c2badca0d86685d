"""Instructions of a recomputation schedule (`solvent.runtime.vm.schedule`), with its loops unrolled.

A block of a node is the same kernel on fewer rows, so every backend runs it. Instructions name buffers, not values.
A loop whose `Loop.block` exceeds its `Loop.rows` takes several whole matrices at once (`solvent.ml.exact.wide_loops`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from math import prod
from typing import NamedTuple

from solvent.ml.exact.attention import SUMMED, Attention, Operand, Result, find_attention
from solvent.ml.exact.backend import At, Instruction, Placement, Shortcut
from solvent.ml.exact.instructions import build_applied
from solvent.runtime.commitments import ITEM_BYTES
from solvent.runtime.vm.blocks import ELEMENTWISE, MATMULS, describe_matmul, get_rows_shape, sums_rows
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.instructions import BLOCK
from solvent.runtime.vm.operator_base import broadcast_element
from solvent.runtime.vm.schedule import Call, Loop, Schedule
from solvent.runtime.vm.types import TensorType

THREADS_PER_PART = 2
"""Fused attention is used while it has work for one in so many threads."""


class Piece(NamedTuple):
    """Bytes ``start`` to ``start + size`` of a value, which are in ``buffer`` before instruction ``ready`` runs."""

    ready: int
    value: int
    buffer: int
    start: int
    size: int


class Stage(NamedTuple):
    """The instructions of one call, the stored values that it ``reads``, and the pieces that it ``makes``."""

    first: int
    last: int
    reads: Sequence[Piece]
    makes: Sequence[Piece]


@dataclass(frozen=True)
class Unrolled:
    """A schedule as a machine runs it: the placement, each buffer's type, and a stage for each call."""

    placement: Placement
    types: list[TensorType]
    stages: Sequence[Stage]


def unroll(
    checked: CheckedProgram, schedule: Schedule, instructions: Sequence[Instruction], is_for_gpu: bool = False
) -> Unrolled:
    """Return the instructions of a schedule, given those of the whole nodes. A GPU has no fused attention."""
    placement = Placement(list(schedule.offsets), schedule.size, read_only=schedule.read_only, is_for_gpu=is_for_gpu)
    types = [TensorType("u8", (size,)) for size in schedule.sizes]
    inputs = len(checked.program.inputs)
    types[:inputs] = checked.values[:inputs]
    stages, done = [], placement.schedule
    for call in schedule.calls:
        (unit, reads, own), first, makes = call, len(done), list[Piece]()
        if unit.loop is not None:
            writer = _LoopWriter(checked, schedule, call, unit.loop, done)
            makes = writer.write()
            if not is_for_gpu and (attention := find_attention(checked, unit.nodes, unit.loop)):
                placement.shortcuts.append(writer.fuse(attention, first))
        elif unit.nodes:
            outputs = tuple(range(own, own + len(unit.writes)))
            done.append(replace(instructions[unit.nodes[0]], inputs=tuple(reads), outputs=outputs))
        else:
            done.append(build_copy(schedule.sizes[own], reads[0], own))
        for buffer, value in enumerate(unit.writes, own):
            types[buffer] = checked.values[value]
            makes.append(Piece(len(done), value, buffer, 0, schedule.sizes[buffer]))
        read = {
            value: Piece(first, value, at, 0, schedule.sizes[at]) for value, at in zip(unit.reads, reads, strict=True)
        }
        stages.append(Stage(first, len(done), list(read.values()), makes))
    placement.setup = stages[schedule.setup - 1].last if schedule.setup else 0
    placement.inner = frozenset(range(inputs, len(types))).difference(schedule.results.values())
    if checked.continues:
        metrics = {schedule.results[entry.value] for entry in checked.program.metrics}
        placement.committed = frozenset(schedule.results.values()).difference(metrics, range(inputs))
    return Unrolled(placement, types, stages)


def build_copy(size: int, source: int, target: int) -> Instruction:
    """Return the instruction that copies ``size`` bytes from one buffer to another."""
    return Instruction("move_byte", (size,), (source,), (target,), strides=((1,),), work=size // 16)


class _Block(NamedTuple):
    """``height`` rows from ``row`` on, of ``matrices`` of a loop's matrices from ``matrix`` on. Several are whole."""

    matrix: int
    row: int
    height: int
    matrices: int = 1


def _cut_lead(lead: Sequence[int], matrices: int) -> tuple[int, ...]:
    """Return the leading dimensions of so many neighbouring matrices: 6 of (4, 3) are (2, 3)."""
    return tuple(min(size, max(matrices // prod(lead[axis + 1 :]), 1)) for axis, size in enumerate(lead))


class _LoopWriter:
    """Appends the instructions of one loop to a list. Mutable."""

    def __init__(
        self, checked: CheckedProgram, schedule: Schedule, call: Call, loop: Loop, done: list[Instruction]
    ) -> None:
        self.checked, self.loop, self.done = checked, loop, done
        (unit, reads, own), self.source = call, schedule.source
        self.nodes = unit.nodes
        self.matrices_per_block = max(loop.block // loop.rows, 1)
        self.buffers = dict(zip(unit.reads, reads, strict=True))
        self.buffers |= {value: buffer for buffer, value in enumerate((*unit.writes, *loop.inner), own)}
        sinks = [node for node in unit.nodes if checked.node_starts[node] not in loop.inner]
        first = own + len(unit.writes) + len(loop.inner)
        self.scratch = {node: first + 2 * number for number, node in enumerate(sinks)}
        """A sink's buffer for partial sums. The next is for its result before the heads are joined."""
        self._kernels: dict[tuple[int, int], Instruction] = {}

    def write(self) -> list[Piece]:
        """Append the instructions, and return the pieces of the blocked values."""
        loop, pieces = self.loop, list[Piece]()
        for matrix in range(0, loop.matrices, self.matrices_per_block):
            for row in range(0, loop.rows, loop.block):
                block = _Block(matrix, row, min(loop.block, loop.rows - row), self.matrices_per_block)
                for node in self.nodes:
                    self.done += self._compute(node, block)
                    pieces += self._list_pieces(node, block)
        for node, scratch in self.scratch.items():
            if self._joins_heads_afterwards(node):
                first, second, rows, columns, _ = describe_matmul(self.checked, node).sizes
                strides = (second * rows * columns, columns, rows * columns, 1)
                target, sizes = self.buffers[self.checked.node_starts[node]], (first, rows, second, columns)
                self.done.append(
                    Instruction("move_f32", sizes, (scratch + 1,), (target,), strides=(strides,), work=prod(sizes) // 2)
                )
        return pieces

    def _joins_heads_afterwards(self, node: int) -> bool:
        """Return whether a sink's heads are joined after the loop. A block of whole samples joins them itself."""
        if self.checked.program.nodes[node].op not in MATMULS:
            return False
        matmul = describe_matmul(self.checked, node)
        has_whole_samples = self.matrices_per_block > 1 and self.matrices_per_block % matmul.sizes[1] == 0
        return matmul.joins_heads and not has_whole_samples

    def _compute(self, node: int, block: _Block) -> list[Instruction]:
        """Return the instructions of a block of one node."""
        op = self.checked.program.nodes[node].op
        if op in MATMULS or op == "col_sum":
            return list(self._multiply(node, block))
        return [self._draw(node, block) if op == "uniform" else self._by_rows(node, block)]

    def _list_pieces(self, node: int, block: _Block) -> Iterator[Piece]:
        if node not in self.scratch:
            lead = get_rows_shape(self.checked, node)[:-2]
            own = self._own_block(lead, block)
            for value in self.checked.outputs(node):
                line = self.checked.values[value].bytes // (prod(lead) * self.loop.rows)
                start = (own.matrix * self.loop.rows + own.row) * line
                yield Piece(len(self.done), value, self.buffers[value], start, own.matrices * own.height * line)

    def _own_block(self, lead: Sequence[int], block: _Block) -> _Block:
        """Return the matrices of a node that a block needs; the node may have fewer than the loop, as a mask does."""
        repeats = self.loop.matrices // prod(lead)
        return _Block(block.matrix // repeats, block.row, block.height, max(block.matrices // repeats, 1))

    def _at(self, value: int, element: int) -> At:
        """Return where a block of a value is: at that element if it is stored, or else at the start of its buffer."""
        start = 0 if value in self.loop.inner else element * ITEM_BYTES[self.checked.values[value].dtype]
        return self.buffers[self.source[value]], start

    # -- Row by row -------------------------------------------------------------------------------------------------

    def _by_rows(self, node: int, block: _Block) -> Instruction:
        record, shape = self.checked.program.nodes[node], get_rows_shape(self.checked, node)
        values = (*record.inputs, *self.checked.outputs(node))
        cut = self._cut_broadcast if record.op in ELEMENTWISE else self._cut_rows
        shapes, starts = zip(*(cut(self.checked.values[value].shape, shape, block) for value in values), strict=True)
        if (node, block.height) not in self._kernels:
            kinds = [TensorType(self.checked.values[v].dtype, shape) for v, shape in zip(values, shapes, strict=True)]
            inputs, outputs = tuple(kinds[: len(record.inputs)]), tuple(kinds[len(record.inputs) :])
            applied = replace(self.checked.application(node), inputs=inputs, outputs=outputs)
            self._kernels[node, block.height] = build_applied(record.op, applied)
        kernel = self._kernels[node, block.height]
        if record.op == "softmax" and record.attributes[1]:
            kernel = replace(kernel, sizes=(*kernel.sizes[:2], self.loop.rows), offsets=(block.row,))
        return kernel.at([self._at(*pair) for pair in zip(values, starts, strict=True)], len(record.inputs))

    def _draw(self, node: int, block: _Block) -> Instruction:
        """Return the instruction for a block's part of a stream of random numbers."""
        (key,), result = self.checked.program.nodes[node].inputs, self.checked.node_starts[node]
        shape = self.checked.values[result].shape
        cut_shape, start = self._cut_rows(shape, shape, block)
        applied = replace(self.checked.application(node), outputs=(TensorType("f32", cut_shape),))
        kernel = replace(build_applied("uniform", applied), offsets=(start,))
        return kernel.at([self._at(key, 0), self._at(result, start)], 1)

    def _cut_broadcast(self, own: tuple[int, ...], wide: tuple[int, ...], block: _Block) -> tuple[tuple[int, ...], int]:
        """Return the shape and the first element of what a block uses of an element-wise operand."""
        rows, columns = (1, 1, *own)[-2:]
        block = self._own_block(wide[:-2], block)
        start = broadcast_element(block.matrix, wide[:-2], own[:-2]) * rows * columns
        lead: tuple[int, ...] = ()
        if block.matrices > 1:
            lead = tuple(map(min, own[:-2], _cut_lead(wide[:-2], block.matrices)[len(wide) - len(own) :]))
        if rows == 1:
            return (*lead, 1, columns), start
        return (*lead, block.height, columns), start + block.row * columns

    def _cut_rows(self, own: tuple[int, ...], wide: tuple[int, ...], block: _Block) -> tuple[tuple[int, ...], int]:
        """Return the same for a scalar, or for a tensor with one row or one number for each row of ``wide``."""
        if not own:
            return (), 0
        block = self._own_block(wide[:-2], block)
        row = block.matrix * self.loop.rows + block.row
        rows = block.matrices * block.height
        columns = prod(own) // prod(wide[:-1])
        return (rows,) if own == wide[:-1] else (rows, columns), row * columns

    # -- Matmuls and sums -------------------------------------------------------------------------------------------

    def _multiply(self, node: int, block: _Block) -> Iterator[Instruction]:
        """Yield the instructions of a block of a matmul or a column sum."""
        record, result = self.checked.program.nodes[node], self.checked.node_starts[node]
        kind = self.checked.values[result]
        blocked = next((at for at, value in enumerate(record.inputs) if value in self.loop.inner), None)
        if blocked is None:
            block = self._own_block(kind.shape[:-2], block)
        size = prod(kind.shape[-2:]) if blocked is None else kind.elements // self.loop.matrices
        is_sum = blocked is not None and sums_rows(self.checked, node, blocked)
        target = self._at(result, block.matrix * size + (0 if is_sum else block.row * size // self.loop.rows))
        if self._joins_heads_afterwards(node):
            target = self.scratch[node] + 1, target[1]
        if not is_sum or block.height == self.loop.rows:
            yield self._block_instruction(node, block, 0, is_sum, target)
            return
        for within in range(0, block.height, BLOCK):
            rows = _Block(block.matrix, block.row + within, min(BLOCK, block.height - within))
            yield self._block_instruction(node, rows, within, True, (self.scratch[node], 0) if rows.row else target)
            if rows.row:
                add = Instruction("add", (size,), (), (), strides=((1,), (1,)), work=size // 3)
                yield add.at([target, (self.scratch[node], 0), target], 2)

    def _block_instruction(self, node: int, block: _Block, within: int, is_sum: bool, target: At) -> Instruction:
        """Return the instruction for some rows, which begin at row ``within`` of the blocked operand's buffer."""
        record = self.checked.program.nodes[node]
        if record.op == "col_sum":
            columns = self.checked.values[record.inputs[0]].shape[1]
            total = Instruction("col_sum", (block.height, columns), (), (), work=block.height * columns // 5)
            return total.at([(self.buffers[record.inputs[0]], 4 * within * columns), target], 1)
        matmul = describe_matmul(self.checked, node)
        first, second, rows, columns, inner = matmul.sizes
        lead = _cut_lead((first, second), block.matrices)
        sizes = (*lead, rows, columns, block.height) if is_sum else (*lead, block.height, columns, inner)
        steps = (matmul.views[0][4], matmul.views[1][3]) if is_sum else (matmul.views[0][3], 0)
        outer, batch = divmod(block.matrix, second)
        offsets = tuple(
            within * step
            if value in self.loop.inner
            else view[0] + outer * view[1] + batch * view[2] + block.row * step
            for value, view, step in zip(record.inputs, matmul.views, steps, strict=True)
        )
        strides = tuple(view[1:] for view in matmul.views)
        joins_heads = int(matmul.joins_heads and not self._joins_heads_afterwards(node))
        kernel = Instruction("batch_matmul", sizes, (), (), (joins_heads,), strides, prod(sizes) // 50, offsets=offsets)
        return kernel.at([*(self._at(value, 0) for value in record.inputs), target], 2)

    # -- Fused attention --------------------------------------------------------------------------------------------

    def fuse(self, attention: Attention, first: int) -> Shortcut:
        """Return the shortcut for the loop, which has been written from instruction ``first`` on."""
        samples, heads, queries, _ = attention.shape
        mask = attention.operands.get(Operand.MASK)
        fused: list[Instruction] = []
        for row in range(0, queries, self.loop.block):
            for sample in range(samples):
                block = _Block(sample * heads, row, min(self.loop.block, queries - row))
                places = self._place_attention(attention, sample, row)
                if mask and (sample == 0 or mask.sample_stride):
                    for node in self._find_makers(mask.value):
                        fused += self._compute(node, block)
                    fused.append(attention.build_visible(block.height, places[Operand.MASK], places[len(Operand)]))
                fused.append(attention.build_kernel(row, block.height).at(places, len(places) - len(Result)))
        parts = heads if any(result in SUMMED for result in attention.results) else heads * -(-self.loop.block // BLOCK)
        return Shortcut(first, len(self.done), fused, THREADS_PER_PART * parts)

    def _find_makers(self, value: int) -> list[int]:
        """Return the loop's nodes that a value needs, in order."""
        needed = {value}
        makers = []
        for node in reversed(self.nodes):
            if not needed.isdisjoint(self.checked.outputs(node)):
                needed.update(self.checked.program.nodes[node].inputs)
                makers.append(node)
        return makers[::-1]

    def _place_attention(self, attention: Attention, sample: int, row: int) -> list[At]:
        """Return the kernel's inputs and outputs. The buffer of the visible keys also stands for all that it lacks."""
        visible = self._at(attention.probabilities, 0)
        operands = dict.fromkeys(Operand, visible)
        sums = dict.fromkeys(SUMMED, visible)
        results = dict.fromkeys(Result, visible)
        for operand, heads in attention.operands.items():
            operands[operand] = self._at(*heads.locate(sample, 0 if operand in (Operand.KEYS, Operand.VALUES) else row))
        for result, heads in attention.results.items():
            results[result] = self._at(*heads.locate(sample, 0 if result in SUMMED else row))
            if result in SUMMED:
                sums[result] = self.scratch[self.checked.producer(heads.value)[0]] + 1, 0
        return [*operands.values(), visible, *sums.values(), *results.values()]
