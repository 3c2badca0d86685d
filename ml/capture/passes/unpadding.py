"""Unpadding: the layers of an encoder that work token by token skip the padded positions of a batch.

The program sorts a batch's positions by its attention mask, real tokens first, and keeps as many as the fullest batch
needs. Linear layers, norms, activations and token losses compute those rows only. Attention gets them back in their
places, with zeros between. Samples and random numbers stay as they are, so the loss keeps its bits, and the gradients
differ only by the order of their sums. `padding_proof` decides whether a program allows it.

In a batch with fewer tokens, all spare rows are the same padded position. The CPU's matmul computes such rows once.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import islice

from solvent.ml.capture.batches.packing import MASK, TOKENS
from solvent.ml.capture.graph.builder import Builder, Ref, Shape
from solvent.ml.capture.lowering.base import integer
from solvent.ml.capture.passes.padding_facts import CHANGED, Cell, Unproven
from solvent.ml.capture.passes.padding_masks import LARGEST_EXACT, Batch, Measured, list_outputs, measure_batches
from solvent.ml.capture.passes.padding_proof import Proof, as_map, find_row_operator, prove
from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operators_layout import DTYPE_CODES
from solvent.runtime.vm.program import Node, Program

WORTHWHILE = 0.9
"""The most gas of an unpadded program, relative to the padded one, at which it is used."""
TRIAL_BATCHES = 8
"""The batches on which the proof is tried first: most programs that fail it do so on any batch."""


def unpad_program(program: Program, read_batches: Callable[[], Iterable[Batch]]) -> Program | None:
    """Return a cheaper program with the same results for these batches, or None if none is proven.

    The program may train or only evaluate. It must read no other batches: one with more real tokens gives NaN.
    """
    fields = {source.name: source for source in program.inputs if source.kind == "batch"}
    masks = [name for name in fields if name.endswith(MASK)]
    if not masks:
        return None
    padded = checked = check_program(program)
    for mask in masks:  # a model of pairs has one for each text
        ids = fields.get(mask.removesuffix(MASK) + TOKENS)
        if ids is None or ids.shape != fields[mask].shape or math.prod(ids.shape) > LARGEST_EXACT:
            continue
        token_ids = program.inputs.index(ids)
        with suppress(Unproven, ProgramError):  # the second: the program has become too long
            trial = measure_batches(checked, mask, islice(read_batches(), TRIAL_BATCHES))
            prove(checked, token_ids, trial)
            measured = measure_batches(checked, mask, read_batches())
            proof = prove(checked, token_ids, measured)
            unpadded = check_program(_Rewriter(checked, program.inputs.index(fields[mask]), measured, proof).run())
            # A program that every runtime version takes must stay one, or paid trainings would compile differently.
            if unpadded.gas < checked.gas and (padded.is_deep or not unpadded.is_deep):
                checked = unpadded
    return checked.program if checked.gas <= WORTHWHILE * padded.gas else None


class _Rewriter:
    """Mutable: copies a program node by node. A value is computed whole, or only in its *kept* rows."""

    def __init__(self, checked: CheckedProgram, mask: int, measured: Measured, proof: Proof) -> None:
        self.checked = checked
        self.measured = measured
        self.proof = proof
        self.positions = measured.tokens.positions
        self.builder = Builder(checked.program.inputs)
        self.whole = {value: Ref(value) for value in range(len(checked.program.inputs))}
        self.kept: dict[int, Ref] = {}
        self.gather_index, self.scatter_index = _emit_indices(self.builder, Ref(mask), measured.capacity)

    def run(self) -> Program:
        program = self.checked.program
        for node, outputs in zip(program.nodes, list_outputs(self.checked), strict=True):
            if node.op == "reshape" and node.inputs[0] in self.kept:
                self.kept[outputs[0]] = self.kept[node.inputs[0]]
            elif (shapes := self._unpadded_sum_shapes(node)) is not None:
                self.whole[outputs[0]] = self._emit(node, shapes)[0]
            elif (shapes := self._unpadded_row_shapes(node, outputs)) is not None:
                self.kept.update(zip(outputs, self._emit(node, shapes), strict=True))
            else:
                self.whole.update(zip(outputs, self._emit(node, {}), strict=True))
        state = {entry.name: self._read_whole(entry.value).value for entry in program.state}
        metrics = {entry.name: self._read_whole(entry.value).value for entry in program.metrics}
        return self.builder.program(state, metrics)

    def _find_padding(self, value: int) -> Cell | None:
        """Return what a value holds at padded positions, if it has one row for each position."""
        facts = self.proof.facts[value]
        width = self.checked.values[value].elements // self.positions
        if value in self.proof.of_tokens and facts.axes == {width}:
            return facts.at(facts.axes)
        return None

    def _unpadded_sum_shapes(self, node: Node) -> dict[int, Shape] | None:
        """As `_unpadded_row_shapes`, for a sum over positions, such as a weight's gradient. Padding adds zeros."""
        is_sum = node.op == "col_sum" or (node.op == "matmul" and node.attributes == (1, 0))
        if not is_sum or not any(self._find_padding(value) == 0 for value in node.inputs):
            return None
        shapes = [self.checked.values[value].shape for value in node.inputs]
        if shapes[0][0] != self.positions:
            return None
        return {place: (self.measured.capacity, shape[1]) for place, shape in enumerate(shapes)}

    def _unpadded_row_shapes(self, node: Node, outputs: range) -> dict[int, Shape] | None:
        """Return by place the new shapes of a node's inputs, if it can leave out the rows of padding."""
        types = self.checked.values
        if any(self._find_padding(value) not in (CHANGED, 0) or types[value].dtype != "f32" for value in outputs):
            return None
        shapes: dict[int, Shape | None]
        if operator := find_row_operator(node):
            shapes = {place: self._shorten(types[node.inputs[place]].shape) for place in operator.places}
        elif as_map(node, types):
            result = types[outputs[0]].shape
            shapes = {
                place: self._shorten_operand(types[value].shape, result) for place, value in enumerate(node.inputs)
            }
        else:
            return None
        new_shapes = {}
        for place, shape in shapes.items():
            value = node.inputs[place]
            if shape is None:
                return None
            is_gathered = math.prod(shape) != types[value].elements
            if is_gathered and types[value].dtype != "f32" and value not in self.measured.small:
                return None
            new_shapes[place] = shape
        return new_shapes

    def _count_leading(self, shape: Shape) -> int | None:
        """Return how many dimensions of a shape count the positions."""
        return next((count for count in range(len(shape) + 1) if math.prod(shape[:count]) == self.positions), None)

    def _shorten(self, shape: Shape) -> Shape | None:
        leading = self._count_leading(shape)
        return None if leading is None else (self.measured.capacity, *shape[leading:])

    def _shorten_operand(self, shape: Shape, result: Shape) -> Shape | None:
        """Return the new shape of an operand that broadcasts to ``result``: it has all positions, or none."""
        leading = self._count_leading(result)
        if leading is None:
            return None
        aligned = (1,) * (len(result) - len(shape)) + shape
        if aligned[:leading] == result[:leading]:
            return (self.measured.capacity, *aligned[leading:])
        if math.prod(aligned[:leading]) == 1:
            return shape[max(0, len(shape) - len(result) + leading) :]
        return None

    def _emit(self, node: Node, shapes: dict[int, Shape]) -> tuple[Ref, ...]:
        inputs = []
        for place, value in enumerate(node.inputs):
            kind = self.checked.values[value]
            shape = shapes.get(place, kind.shape)
            source = self._read_whole(value) if math.prod(shape) == kind.elements else self._read_kept(value)
            inputs.append(self.builder.reshape(source, shape))
        return self.builder.emit_all(node.op, inputs, node.attributes)

    def _read_whole(self, value: int) -> Ref:
        if value not in self.whole:
            kind = self.checked.values[value]
            rows = self.builder.reshape(self.kept[value], (self.measured.capacity, kind.elements // self.positions))
            spread = self.builder.emit("scatter_rows", [rows, self.scatter_index], (self.positions,))
            self.whole[value] = self.builder.reshape(spread, kind.shape)
        return self.whole[value]

    def _read_kept(self, value: int) -> Ref:
        if value in self.kept:
            return self.kept[value]
        builder = self.builder
        kind = self.checked.values[value]
        rows = builder.reshape(self.whole[value], (self.positions, kind.elements // self.positions))
        gathered = builder.emit("take_rows", [_cast(builder, rows, "f32"), self.gather_index])
        return _cast(builder, gathered, kind.dtype)


def _cast(builder: Builder, ref: Ref, dtype: str) -> Ref:
    return ref if builder.dtype(ref) == dtype else builder.emit("cast", [ref], [DTYPE_CODES.index(dtype)])


def _emit_indices(builder: Builder, mask: Ref, capacity: int) -> tuple[Ref, Ref]:
    """Emit for each kept row the position that it is read from, and the one that it is written to."""
    positions, real_count = _emit_kept_positions(builder, mask, capacity)
    nowhere = integer(builder, -1)  # there `take_rows` reads NaN, and `scatter_rows` writes nothing
    is_real = builder.step(Opcode.LESS_I32, builder.emit("iota", (), (0, 1, capacity)), real_count)
    last_position = builder.seen(positions, builder.view(positions).slice(0, capacity - 1, 1))
    sources = builder.step(Opcode.SELECT_I32, is_real, positions, last_position)
    # A batch that does not fit gives NaN, and is never cut short.
    overflows = builder.step(Opcode.LESS_I32, integer(builder, capacity), real_count)
    gather_index = builder.step(Opcode.SELECT_I32, overflows, nowhere, sources)
    return gather_index, builder.step(Opcode.SELECT_I32, is_real, positions, nowhere)


def _emit_kept_positions(builder: Builder, mask: Ref, capacity: int) -> tuple[Ref, Ref]:
    """Emit ``capacity`` distinct positions of a batch, real tokens first, and its number of real tokens."""
    count = math.prod(builder.shape(mask))
    zero = integer(builder, 0)
    one = integer(builder, 1)
    is_padding = builder.step(Opcode.EQUAL_I32, _cast(builder, builder.reshape(mask, (count,)), "i32"), zero)

    # A running count in integers: tolerant mode would round a matmul with a triangle.
    padding_so_far = is_padding
    for power in range((count - 1).bit_length()):
        earlier = builder.seen(padding_so_far, builder.view(padding_so_far).slice(0, 0, count - 2**power))
        shifted = builder.emit("pad", [earlier], (0, 2**power, 0, 0))
        padding_so_far = builder.step(Opcode.ADD_I32, padding_so_far, shifted)
    all_padding = builder.seen(padding_so_far, builder.view(padding_so_far).slice(0, count - 1, 1))
    real_count = builder.step(Opcode.SUB_I32, integer(builder, count), all_padding)

    positions = builder.emit("iota", (), (0, 1, count))
    rank_if_real = builder.step(Opcode.SUB_I32, positions, padding_so_far)
    rank_if_padding = builder.step(Opcode.ADD_I32, real_count, builder.step(Opcode.SUB_I32, padding_so_far, one))
    ranks = builder.step(Opcode.SELECT_I32, is_padding, rank_if_padding, rank_if_real)
    column = builder.reshape(_cast(builder, positions, "f32"), (count, 1))
    by_rank = builder.reshape(builder.emit("scatter_rows", [column, ranks], (count,)), (count,))
    first = _cast(builder, builder.seen(by_rank, builder.view(by_rank).slice(0, 0, capacity)), "i32")
    return first, real_count
