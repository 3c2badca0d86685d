"""Leaving out the rows that nothing reads, such as all but the first token in the last layer of a classifier.

The gradient of a slice is zero in all other rows. Those zeros are followed forward, and sums leave them out. Then each
node, from the last to the first, computes only the rows that its readers still need. Random numbers are drawn for all
rows, so dropout drops the same elements.

All that a metric depends on keeps its bits. In the gradients, zero times a value counts as +0, although that is -0 for
a negative value and NaN for one that is not finite. And a weight's gradient has the same terms in the same order, but
`blocked_sum` divides them into other blocks, so it rounds differently if the whole had more than 256.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from solvent.ml.capture.graph.builder import Builder, Ref, Refused, Shape
from solvent.ml.capture.passes.bands import Band, Cut, find_band, find_cut
from solvent.ml.capture.passes.padding_proof import ROW_OPERATORS, SELECTS, RowOperator, as_map
from solvent.ml.exact.views import View
from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operators_map import decode_line
from solvent.runtime.vm.program import Node, Program
from solvent.runtime.vm.types import TensorType

MIN_SAVING_PERCENT = 2
"""The least share of a step's gas that must be saved. Other programs stay as they are."""
ON_ROWS = ROW_OPERATORS | {"softmax": RowOperator((0,)), "softmax_backward": RowOperator((0, 1), is_linear=True)}
VIEWING = ("strided", "batch_matmul")
"""The operators whose attributes are views of their inputs."""


class _Dimension(NamedTuple):
    """An index that a node loops over: its axis in the outputs unless it is summed, and in each operand that has it."""

    result: int | None
    operands: tuple[int | None, ...]


class _Part(NamedTuple):
    """The indices of a dimension that a node keeps."""

    dimension: _Dimension
    cut: Cut


def without_unread_rows(program: Program) -> Program:
    """Return a step that computes only the rows which its results need, or this one if that saves little."""
    checked = check_program(program)
    plan = _Plan(checked)
    cuts = {index: cut for index, (_, cut) in plan.parts.items() if program.nodes[index].op != "pad"}
    saved = sum(checked.node_gas[index] * (cut.group - cut.kept) // cut.group for index, cut in cuts.items())
    if saved * 100 < MIN_SAVING_PERCENT * checked.gas:
        return program
    try:
        shorter = check_program(_Rewriter(plan).run())
    except (Refused, ProgramError):  # it is beyond a limit
        return program
    saves = (checked.gas - shorter.gas) * 100 >= MIN_SAVING_PERCENT * checked.gas
    return shorter.program if saves and (checked.is_deep or not shorter.is_deep) else program


# -- What each operator reads -----------------------------------------------------------------------------------------


def _list_views(node: Node, types: Sequence[TensorType]) -> list[View]:
    """Return the views through which a node reads its inputs."""
    attributes = node.attributes
    if node.op == "strided":
        rank = len(attributes) // 2
        return [View(attributes[0], attributes[1 : 1 + rank], attributes[1 + rank :])]
    if node.op == "batch_matmul":
        first, second, rows, columns, inner = attributes[:5]
        left = View(attributes[5], (first, second, rows, inner), attributes[6:10])
        return [left, View(attributes[10], (first, second, inner, columns), attributes[11:15])]
    return [View.whole(types[value].shape) for value in node.inputs]


def _list_dimensions(node: Node, types: Sequence[TensorType], result: Shape) -> list[_Dimension]:
    """Return the dimensions of which a node can compute or sum some indices without the others."""
    if node.op == "strided":
        return [_Dimension(axis, (axis,)) for axis in range(len(result))]
    if node.op == "batch_matmul":
        heads_inside = node.attributes[15]
        return [_Dimension(1 if heads_inside else 2, (2, None)), _Dimension(None, (3, 2))]
    if node.op == "matmul":
        left_flag, right_flag = node.attributes
        return [_Dimension(0, (left_flag, None)), _Dimension(None, (1 - left_flag, right_flag))]
    if node.op == "col_sum":
        return [_Dimension(None, (0,))]
    shapes = [types[value].shape for value in node.inputs]
    if node.op == "softmax" and node.attributes[1]:  # in a causal one, a row depends on its index
        return []
    if operator := ON_ROWS.get(node.op):
        has_rows = [place in operator.places for place in range(len(shapes))]
        leading = range(len(shapes[operator.places[0]]) - 1)
        return [_Dimension(axis, tuple(axis if has else None for has in has_rows)) for axis in leading]
    if as_map(node, types) is None:
        return []

    def align(shape: Shape, axis: int) -> int | None:
        own = axis + len(shape) - len(result)
        return own if own >= 0 and shape[own] > 1 else None

    return [_Dimension(axis, tuple(align(shape, axis) for shape in shapes)) for axis in range(len(result))]


def _gives_zeros(node: Node, types: Sequence[TensorType], zeros: Collection[int], fills: Mapping[int, int]) -> bool:
    """Return whether all outputs of a node are zero where these inputs are.

    :param fills: the bits of the values that are constants.
    """
    line_node = as_map(node, types)
    if line_node is None:
        operator = ON_ROWS.get(node.op)
        return node.op == "matmul" or operator is None or (operator.is_linear and node.inputs[0] in zeros)
    line = decode_line(line_node.attributes, tuple(types[value] for value in line_node.inputs))
    known = [*(0 if value in zeros else fills.get(value) for value in line_node.inputs), *line.constants]
    for opcode, slots in line.steps:
        known.append(0 if _is_zero(opcode, [known[slot] for slot in slots]) else None)
    return all(known[slot] == 0 for slot in line.outputs)


def _is_zero(opcode: Opcode, operands: Sequence[int | None]) -> bool:
    """Return whether an operation gives zero, from the bits of those operands that are known."""
    if opcode is Opcode.MUL_F32:
        return 0 in operands
    if opcode is Opcode.DIV_F32:  # an unknown divisor may well be zero in the rows that nothing reads
        return operands[0] == 0 and bool(operands[1])
    if opcode in SELECTS:
        return operands[1] == operands[2] == 0
    return opcode in (Opcode.ADD_F32, Opcode.SUB_F32, Opcode.NEG_F32) and all(bits == 0 for bits in operands)


# -- Planning ---------------------------------------------------------------------------------------------------------


class _Plan:
    """Which part of each node is computed. A reshape counts as the value that it reshapes, its *source*."""

    def __init__(self, checked: CheckedProgram) -> None:
        self.checked = checked
        self.sources = list(range(len(checked.values)))
        for index, node in enumerate(checked.nodes):
            if node.op == "reshape":
                self.sources[checked.node_starts[index]] = self.sources[node.inputs[0]]
        self.parts: dict[int, _Part] = {}
        """By node. All others are computed whole."""
        self.nonzero: dict[int, Band] = {}
        """By source, the band outside of which it is zero."""
        self._follow_zeros()
        self._follow_reads()

    def list_reads(self, index: int) -> Iterator[tuple[int, View, Shape]]:
        """Yield for each operand of a node its source, the view of what it needs, and the shape that it takes."""
        node = self.checked.nodes[index]
        part = self.parts.get(index)
        for place, view in enumerate(_list_views(node, self.checked.values)):
            source = self.sources[node.inputs[place]]
            if part is None or (axis := part.dimension.operands[place]) is None:
                yield source, view, view.shape
            else:
                yield source, part.cut.select(view, axis), part.cut.shorten(view.shape, axis)

    def _list_dimensions(self, index: int) -> list[_Dimension]:
        result = self.checked.values[self.checked.outputs(index)[-1]]
        return _list_dimensions(self.checked.nodes[index], self.checked.values, result.shape)

    def _follow_zeros(self) -> None:
        checked = self.checked
        reported = {entry.value for entry in checked.metrics}
        for index, node in reversed([*enumerate(checked.nodes)]):
            if not reported.isdisjoint(checked.outputs(index)):
                reported.update(node.inputs)

        fills: dict[int, int] = {}
        for index, node in enumerate(checked.nodes):
            part = None
            first_output = checked.node_starts[index]
            if node.op == "fill":
                fills[first_output] = node.attributes[0]
            elif node.op == "pad" and first_output not in reported:
                part = _find_unpadded(node, checked.values[first_output])
            elif any(self.sources[value] in self.nonzero for value in node.inputs):
                part = self._find_nonzero(index, fills)
            if part is None:
                continue
            self.parts[index] = part
            if (axis := part.dimension.result) is not None:
                for value in checked.outputs(index):
                    self.nonzero[value] = part.cut.as_band(checked.values[value].shape, axis)

    def _find_nonzero(self, index: int, fills: Mapping[int, int]) -> _Part | None:
        """Return the part of a node outside of which its results, or the terms of its sum, are zero."""
        node = self.checked.nodes[index]
        views = _list_views(node, self.checked.values)
        for dimension in self._list_dimensions(index):
            zeros_by_cut: dict[Cut, list[int]] = {}
            for value, view, axis in zip(node.inputs, views, dimension.operands, strict=True):
                band = self.nonzero.get(self.sources[value])
                if band and axis is not None and (cut := find_cut(view, axis, band)):
                    zeros_by_cut.setdefault(cut, []).append(value)
            for cut, zeros in zeros_by_cut.items():
                if _gives_zeros(node, self.checked.values, zeros, fills):
                    return _Part(dimension, cut)
        return None

    def _follow_reads(self) -> None:
        checked = self.checked
        outputs = (*checked.program.state, *checked.metrics)
        read: dict[int, Band | None] = {self.sources[entry.value]: None for entry in outputs}
        for index, node in reversed([*enumerate(checked.nodes)]):
            if node.op == "reshape":
                continue
            bands = {value: read[value] for value in checked.outputs(index) if value in read}
            if index not in self.parts and (part := self._find_read(index, bands)):
                self.parts[index] = part
            if index not in self.parts and node.op not in VIEWING:
                read.update((self.sources[value], None) for value in node.inputs)
                continue
            for source, view, _ in self.list_reads(index):
                band = find_band(view, checked.values[source].elements)
                read[source] = band and band.join(read.get(source, band))

    def _find_read(self, index: int, bands: Mapping[int, Band | None]) -> _Part | None:
        """Return the part of a node that gives these bands of its outputs."""
        wanted = [(View.whole(self.checked.values[value].shape), band) for value, band in bands.items() if band]
        if not wanted or len(wanted) < len(bands):
            return None
        for dimension in self._list_dimensions(index):
            if dimension.result is not None:
                cut, *others = {find_cut(view, dimension.result, band) for view, band in wanted}
                if cut and not others and _is_narrow(cut):
                    return _Part(dimension, cut)
        return None


def _find_unpadded(node: Node, result: TensorType) -> _Part | None:
    """Return the part of a ``pad`` that is its input, if it adds zeros along one axis."""
    filler, *amounts = node.attributes
    axes = {place // 3 for place, amount in enumerate(amounts) if amount}
    if filler or result.dtype != "f32" or len(axes) != 1:
        return None
    (axis,) = axes
    before, after, between = amounts[3 * axis : 3 * axis + 3]
    cut = Cut(result.shape[axis], before, result.shape[axis] - before - after)
    return _Part(_Dimension(axis, (None,)), cut) if not between and _is_narrow(cut) else None


def _is_narrow(cut: Cut) -> bool:
    """Return whether a cut keeps at most half. Copying all but the last position would cost more than it saves."""
    return 2 * cut.kept <= cut.group


# -- Rewriting --------------------------------------------------------------------------------------------------------


class _Packed(NamedTuple):
    """The indices of a value that were computed."""

    ref: Ref
    axis: int
    cut: Cut


class _Rewriter:
    """Mutable: copies a program node by node, each with its part."""

    def __init__(self, plan: _Plan) -> None:
        self.plan = plan
        self.types = plan.checked.values
        self.builder = Builder(plan.checked.inputs)
        self.whole = {value: Ref(value) for value in range(len(plan.checked.inputs))}
        self.packed: dict[int, _Packed] = {}

    def run(self) -> Program:
        checked = self.plan.checked
        for index, node in enumerate(checked.nodes):
            outputs = checked.outputs(index)
            if node.op == "reshape":
                if self.plan.sources[outputs[0]] in self.whole:  # it keeps its place among the nodes
                    self._read_whole(outputs[0])
                continue
            results = zip(outputs, self._emit(index), strict=True)
            part = self.plan.parts.get(index)
            if part is None or (axis := part.dimension.result) is None:
                self.whole.update(results)
            else:
                self.packed.update((value, _Packed(ref, axis, part.cut)) for value, ref in results)
        state = {entry.name: self._read_whole(entry.value).value for entry in checked.program.state}
        metrics = {entry.name: self._read_whole(entry.value).value for entry in checked.metrics}
        return self.builder.program(state, metrics)

    def _emit(self, index: int) -> Sequence[Ref]:
        builder = self.builder
        node = self.plan.checked.nodes[index]
        has_part = index in self.plan.parts
        if not has_part and all(self.plan.sources[value] not in self.packed for value in node.inputs):
            return builder.emit_all(node.op, [self._read_whole(value) for value in node.inputs], node.attributes)
        reads = self.plan.list_reads(index)
        operands = [builder.reshape(self._read(source, view), shape) for source, view, shape in reads]
        if node.op == "batch_matmul":
            left, right = map(builder.view, operands)
            sizes = (*left.shape[:3], right.shape[3], left.shape[3])
            attributes = (*sizes, left.offset, *left.strides, right.offset, *right.strides, node.attributes[15])
            return builder.emit_all(node.op, [Ref(operand.value) for operand in operands], attributes)
        operands = [builder.materialise(operand) for operand in operands]
        is_copy = node.op == "strided" or (node.op == "pad" and has_part)
        return operands if is_copy else builder.emit_all(node.op, operands, node.attributes)

    def _read(self, source: int, view: View) -> Ref:
        if packed := self.packed.get(source):
            within = packed.cut.as_band(self.types[source].shape, packed.axis).pack(view)
            if within is not None:
                return self.builder.seen(packed.ref, within)
        return self.builder.seen(self._read_whole(source), view)

    def _read_whole(self, value: int) -> Ref:
        source = self.plan.sources[value]
        if source not in self.whole:
            assert source in self.plan.nonzero, "a row that was left out is read"
            ref, axis, (group, first, kept) = self.packed[source]
            shape = self.types[source].shape
            groups = (math.prod(shape[: axis + 1]) // group, kept, math.prod(shape[axis + 1 :]))
            amounts = (0, 0, 0, first, group - first - kept, 0, 0, 0, 0)
            self.whole[source] = self.builder.emit("pad", [self.builder.reshape(ref, groups)], (0, *amounts))
        return self.builder.reshape(self.whole[source], self.types[value].shape)
