"""Fused attention: finds it in a loop of a schedule, and builds the instructions of ``ml/exact/csrc/attention.h``.

A submitter chooses the program, so nothing is inferred from how it looks. Each result of the loop is followed back to
stored values, and every operation, constant, shape and view on the way must be the kernel's. Other loops run as usual.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple

from solvent.ml.exact.backend import FLOAT_OPCODES, At, Instruction
from solvent.ml.exact.instructions import broadcast_strides
from solvent.runtime.vm.blocks import describe_matmul, sums_rows
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operators_map import decode_line
from solvent.runtime.vm.schedule import Loop

FEWEST_KEYS = 16
"""With so many, the buffer of the probabilities has room for what ``visible_keys`` writes."""
MOST_KEYS = 28672
LARGEST_HEAD = 1024
"""With these two, a strip fits into a thread's scratch memory."""
ONE = 0x3F800000
MINUS_INFINITY = 0xFF800000
OPCODES = FLOAT_OPCODES | {"select": Opcode.SELECT_F32}


class Operand(IntEnum):
    """The kernel's inputs."""

    QUERIES = 0
    KEYS = 1
    VALUES = 2
    OUTPUT_GRADIENT = 3
    MASK = 4


class Result(IntEnum):
    """The kernel's outputs."""

    OUTPUT = 0
    QUERY_GRADIENT = 1
    KEY_GRADIENT = 2
    VALUE_GRADIENT = 3


class Masking(IntEnum):
    """How keys are hidden from queries."""

    NONE = 0
    CAUSAL = 1
    ADDED = 2


SUMMED = (Result.KEY_GRADIENT, Result.VALUE_GRADIENT)
"""The results that are sums over the queries."""


class Heads(NamedTuple):
    """A matrix with contiguous rows for each sample and head, inside a value. Strides count elements."""

    value: int
    columns: int
    offset: int
    sample_stride: int
    head_stride: int
    row_stride: int

    def locate(self, sample: int, row: int) -> tuple[int, int]:
        """Return the value, and the element at which a row of a sample's first head begins."""
        return self.value, self.offset + sample * self.sample_stride + row * self.row_stride


@dataclass
class Attention:
    """What a loop computes. Scales are f32 bits. Mutable while it is matched."""

    shape: tuple[int, ...]
    """Samples, heads, queries and keys."""
    probabilities: int
    """The softmax's main output, whose buffer the kernel may use."""
    masking: Masking = Masking.NONE
    scale: int = ONE
    gradient_scales: tuple[int, int] | None = None
    operands: dict[Operand, Heads] = field(default_factory=dict)
    results: dict[Result, Heads] = field(default_factory=dict)

    def build_visible(self, rows: int, mask: At, work_space: At) -> Instruction:
        """Return the instruction that finds the keys which some rows of the mask show."""
        keys = self.shape[3]
        strides = ((self.operands[Operand.MASK].row_stride,),)
        kernel = Instruction("visible_keys", (rows, keys), (), (), strides=strides, work=rows * keys // 4)
        return kernel.at([mask, work_space], 1)

    def build_kernel(self, row: int, rows: int) -> Instruction:
        """Return the instruction, without its buffers, for some rows of all heads of one sample."""
        _, heads, _, keys = self.shape
        absent = Heads(0, 0, 0, 0, 0, 0)
        operands = [self.operands.get(operand, absent) for operand in Operand]
        results = [self.results.get(result, absent) for result in Result]
        key_columns = operands[Operand.KEYS].columns
        value_columns = max(operands[Operand.VALUES].columns, operands[Operand.OUTPUT_GRADIENT].columns)
        wanted = sum(1 << result for result in self.results)
        return Instruction(
            "attention",
            (heads, rows, keys, key_columns, value_columns),
            inputs=(),
            outputs=(),
            scalars=(self.masking, wanted, self.scale, *(self.gradient_scales or (ONE, ONE))),
            strides=(
                *((operand.head_stride, operand.row_stride) for operand in operands),
                tuple(result.head_stride for result in results),
                tuple(result.row_stride for result in results),
            ),
            work=heads * rows * keys * (1 + len(self.results) * (key_columns + value_columns) // 50),
            offsets=(row,),
        )


def find_attention(checked: CheckedProgram, nodes: Sequence[int], loop: Loop) -> Attention | None:
    """Return the attention that gives all results of a loop of these nodes, if there is one."""
    softmaxes = [node for node in nodes if checked.program.nodes[node].op == "softmax"]
    if len(softmaxes) != 1:
        return None
    matcher = _Matcher(checked, loop, softmaxes[0])
    try:
        matcher.match_scores()
        for node in nodes:
            if checked.node_starts[node] not in loop.inner:
                matcher.match_result(node)
    except _Mismatch:
        return None
    return matcher.found


class _Mismatch(Exception):
    """The loop computes something else."""


def _expect(condition: bool) -> None:
    if not condition:
        raise _Mismatch


class _Constant(NamedTuple):
    bits: int


class _Operation(NamedTuple):
    opcode: Opcode
    operands: Sequence[_Term]


_Term = int | _Constant | _Operation
"""A value by its number, or a constant or a step inside a map."""


class _Matcher:
    """Mutable: what is known of a loop's attention. Its methods raise `_Mismatch`."""

    def __init__(self, checked: CheckedProgram, loop: Loop, softmax: int) -> None:
        self.checked = checked
        self.loop = loop
        self.softmax = checked.program.nodes[softmax]
        self.largest, _, probabilities = checked.outputs(softmax)
        self.found = Attention(checked.values[probabilities].shape, probabilities)

    def match_scores(self) -> None:
        """Match what the softmax reads: Q K', or Q K' * scale + mask."""
        found = self.found
        _expect(len(found.shape) == 4)
        samples, heads, queries, keys = found.shape
        _expect((samples * heads, queries) == (self.loop.matrices, self.loop.rows))
        _expect(FEWEST_KEYS <= keys <= MOST_KEYS)
        scores: _Term = self.softmax.inputs[0]
        found.scale, is_causal = self.softmax.attributes
        found.masking = Masking.CAUSAL if is_causal else Masking.NONE
        if added := self._split(scores, Opcode.ADD_F32):
            _expect(found.scale == ONE and not is_causal)
            scores, found.scale = self._split_scale(added[0])
            self._match_mask(added[1])
        self._match_product(scores, Operand.QUERIES, Operand.KEYS)

    def match_result(self, node: int) -> None:
        """Match a node whose output is stored: P or dS, transposed or not, times an operand."""
        record = self.checked.program.nodes[node]
        _expect(record.op == "batch_matmul")
        weights = record.inputs[0]
        # The schedule blocks a matmul's operand only if it is read whole and in order.
        _expect(weights in self.loop.inner and self.checked.values[weights].shape == self.found.shape)
        is_summed = sums_rows(self.checked, node, 0)
        if self._is_probabilities(weights):
            result = Result.VALUE_GRADIENT if is_summed else Result.OUTPUT
            operand = Operand.OUTPUT_GRADIENT if is_summed else Operand.VALUES
        else:
            self._match_gradient(weights)
            result = Result.KEY_GRADIENT if is_summed else Result.QUERY_GRADIENT
            operand = Operand.QUERIES if is_summed else Operand.KEYS
        matmul = describe_matmul(self.checked, node)
        samples, heads, rows, columns, _ = matmul.sizes
        _expect((samples, heads) == self.found.shape[:2] and result not in self.found.results)
        _expect(matmul.joins_heads or not is_summed)  # only then has the loop a buffer for all heads' partial sums
        self._bind(operand, record.inputs[1], columns, matmul.views[1])
        strides = (columns, heads * columns) if matmul.joins_heads else (rows * columns, columns)
        self.found.results[result] = Heads(self.checked.node_starts[node], columns, 0, heads * rows * columns, *strides)

    def _match_mask(self, mask: _Term) -> None:
        """Match a mask that all heads of a sample share."""
        if not isinstance(mask, int):
            raise _Mismatch
        sample, head, row, column = broadcast_strides(self.checked.values[mask].shape, self.found.shape)
        _expect((head, column) == (0, 1))
        self.found.masking = Masking.ADDED
        self.found.operands[Operand.MASK] = Heads(mask, self.found.shape[3], 0, sample, head, row)

    def _is_probabilities(self, term: _Term) -> bool:
        """Return whether a term is P. With a mask, that is select(maximum == -inf, +0, softmax)."""
        if self.found.masking is not Masking.ADDED:
            return term == self.found.probabilities
        selected = self._split(term, Opcode.SELECT_F32)
        compared = selected and self._split(selected[0], Opcode.EQUAL_F32)
        if not compared:
            return False
        found = (compared[0], self._define(compared[1]), self._define(selected[1]), selected[2])
        return found == (self.largest, _Constant(MINUS_INFINITY), _Constant(0), self.found.probabilities)

    def _match_gradient(self, term: _Term) -> None:
        """Match dS."""
        term, second_scale = self._split_scale(term)
        record = self.checked.program.nodes[self._find_maker(term, "softmax_backward")]
        _expect(self._is_probabilities(record.inputs[1]))
        scales = (record.attributes[0], second_scale)
        _expect(self.found.gradient_scales in (None, scales))
        self.found.gradient_scales = scales
        self._match_product(record.inputs[0], Operand.OUTPUT_GRADIENT, Operand.VALUES)

    def _match_product(self, term: _Term, by_query: Operand, by_key: Operand) -> None:
        """Match Q K' or dO V'."""
        node = self._find_maker(term, "batch_matmul")
        left, right = self.checked.program.nodes[node].inputs
        matmul = describe_matmul(self.checked, node)
        _expect(matmul.sizes[:4] == self.found.shape and not matmul.joins_heads)
        *start, column_stride, row_stride = matmul.views[1]
        self._bind(by_query, left, matmul.sizes[4], matmul.views[0])
        self._bind(by_key, right, matmul.sizes[4], (*start, row_stride, column_stride))

    def _bind(self, operand: Operand, value: int, columns: int, view: Sequence[int]) -> None:
        """Record an operand, which must be the same wherever it is read."""
        _expect(value not in self.loop.inner and columns <= LARGEST_HEAD and (view[4] == 1 or columns == 1))
        operands = self.found.operands
        heads = Heads(value, columns, *view[:4])
        _expect(operands.setdefault(operand, heads) == heads)
        if Operand.VALUES in operands and Operand.OUTPUT_GRADIENT in operands:
            _expect(operands[Operand.VALUES].columns == operands[Operand.OUTPUT_GRADIENT].columns)

    def _find_maker(self, term: _Term, op: str) -> int:
        """Return the loop's node with this operator that makes a term of the scores' shape."""
        if not isinstance(term, int) or term not in self.loop.inner:
            raise _Mismatch
        node, _ = self.checked.producer(term)
        _expect(self.checked.program.nodes[node].op == op and self.checked.values[term].shape == self.found.shape)
        return node

    def _split_scale(self, term: _Term) -> tuple[_Term, int]:
        """Return x and the constant of x * constant. Anything else is itself times 1."""
        factors = self._split(term, Opcode.MUL_F32)
        if factors and isinstance(scale := self._define(factors[1]), _Constant):
            return factors[0], scale.bits
        return term, ONE

    def _split(self, term: _Term, opcode: Opcode) -> Sequence[_Term]:
        """Return the operands of a term if it is this operation, and otherwise none."""
        defined = self._define(term)
        return defined.operands if isinstance(defined, _Operation) and defined.opcode is opcode else ()

    def _define(self, term: _Term) -> _Term:
        """Replace a value by its constant, or by the element-wise operation on floats that the loop makes it with."""
        if not isinstance(term, int) or term < len(self.checked.program.inputs):
            return term
        node, output = self.checked.producer(term)
        record = self.checked.program.nodes[node]
        if record.op == "fill":
            return _Constant(record.attributes[0])
        if term not in self.loop.inner:
            return term
        if record.op in OPCODES and self.checked.values[record.inputs[-1]].dtype == "f32":
            return _Operation(OPCODES[record.op], record.inputs)
        if record.op != "map":
            return term
        line = decode_line(record.attributes, self.checked.application(node).inputs)
        slots: list[_Term] = [*record.inputs, *map(_Constant, line.constants)]
        for opcode, read in line.steps:
            slots.append(_Operation(opcode, [slots[slot] for slot in read]))
        return slots[line.outputs[output]]
