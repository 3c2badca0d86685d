"""The proof that a program's results do not depend on what it computes at padded positions.

It is an abstract interpretation (`padding_facts`). The embeddings of padded tokens are marked `CHANGED`, and a rule for
each operator follows them. They vanish only in a product with a known zero, in a sum with a mask's -infinity, or in a
branch that is known not to be taken. An operator without a rule must not read them. No weight is read, so the proof
holds for every step of a training whose activations stay finite.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import NamedTuple

import numpy as np

from solvent.ml.capture.graph.builder import float_bits
from solvent.ml.capture.graph.fusion import line_of
from solvent.ml.capture.passes.padding_facts import (
    ALL_KEPT,
    CHANGED,
    KEPT,
    REAL,
    UNBOUNDED,
    Cell,
    Facts,
    Padded,
    Tokens,
    Unknown,
    Unproven,
    combine,
    follow_view,
    is_huge,
)
from solvent.ml.capture.passes.padding_masks import Measured, find_lookup, find_weightless, list_outputs
from solvent.ml.exact.views import View
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operators_map import decode_line
from solvent.runtime.vm.program import Node
from solvent.runtime.vm.types import Kind, TensorType, signed

SELECTS = (Opcode.SELECT_F32, Opcode.SELECT_I32)
COMPARISONS = (Opcode.EQUAL_F32, Opcode.LESS_F32, Opcode.LESS_EQUAL_F32)
STAYING_FINITE = frozenset(
    {
        *SELECTS,
        *(Opcode.ADD_F32, Opcode.SUB_F32, Opcode.MUL_F32, Opcode.MAX_F32, Opcode.MIN_F32, Opcode.NEG_F32),
        *(Opcode.ABS_F32, Opcode.TANH_F32, Opcode.SIGMOID_F32, Opcode.ERF_F32, Opcode.I32_TO_F32),
        *(Opcode.GELU_F32, Opcode.GELU_SLOPE_F32, Opcode.QUICK_GELU_F32, Opcode.QUICK_GELU_SLOPE_F32),
    }
)
"""The operations that may read a changed element. Others, such as a logarithm, could turn it into NaN."""


class RowOperator(NamedTuple):
    """An operator that computes each row of its outputs from that row of the inputs at these ``places``."""

    places: tuple[int, ...]
    is_linear: bool = False
    """Whether a row of zeros in the first of them gives zeros."""


ROW_OPERATORS = {
    "layer_norm": RowOperator((0,)),
    "layer_norm_backward": RowOperator((0, 1, 2, 3), is_linear=True),
    "log_softmax": RowOperator((0,)),
    "log_softmax_backward": RowOperator((0, 1), is_linear=True),
    "matmul": RowOperator((0,), is_linear=True),
    "nll": RowOperator((0, 1)),
    "nll_backward": RowOperator((1,)),
    "row_sum": RowOperator((0,), is_linear=True),
}


class Proof(NamedTuple):
    """The facts of every value, and the values that follow from the embeddings token by token."""

    facts: list[Facts]
    of_tokens: set[int]


class _Call(NamedTuple):
    """A node as a rule sees it."""

    node: Node
    inputs: tuple[TensorType, ...]
    outputs: tuple[TensorType, ...]
    facts: list[Facts]
    tokens: Tokens

    def read(self, place: int, view: View) -> Facts:
        return follow_view(self.facts[place], self.inputs[place].elements, view, self.tokens)


def prove(checked: CheckedProgram, token_ids: int, measured: Measured) -> Proof:
    """Prove that no output depends on the padded tokens of the input ``token_ids``. Raises `Unproven`."""
    program = checked.program
    weightless = find_weightless(checked)
    facts = [measured.facts.get(value, ALL_KEPT) for value in range(len(checked.values))]
    of_ids = {token_ids}
    of_tokens: set[int] = set()
    for node, outputs in zip(program.nodes, list_outputs(checked), strict=True):
        if outputs[0] in weightless:
            if not of_ids.isdisjoint(node.inputs):
                of_ids.update(outputs)
            continue
        call = _Call(
            node,
            tuple(checked.values[value] for value in node.inputs),
            tuple(checked.values[value] for value in outputs),
            [facts[value] for value in node.inputs],
            measured.tokens,
        )
        is_embedding = node.op == "take_rows" and node.inputs[0] < len(program.inputs) and node.inputs[1] in of_ids
        if is_embedding:
            results = _embed(call)
        elif find_lookup(checked, node) in measured.real_lookups:
            results = _look_up_real_tokens(call)
        else:
            results = _apply_rule(call, checked.values)
        for value, result in zip(outputs, results, strict=True):
            if result.at(REAL) is CHANGED:
                raise Unproven
            facts[value] = result
            if result.axes and (is_embedding or not of_tokens.isdisjoint(node.inputs)):
                of_tokens.add(value)
    if any(CHANGED in facts[entry.value].cells.values() for entry in (*program.state, *program.metrics)):
        raise Unproven
    return Proof(facts, of_tokens)


def as_map(node: Node, types: Sequence[TensorType]) -> Node | None:
    """Return an element-wise node as a ``map``, and None for any other."""
    if node.op == "map":
        return node
    line = line_of(node, types)
    return None if line is None else line.node()


def find_row_operator(node: Node) -> RowOperator | None:
    """Return how a node works row by row, if it does."""
    sums_over_rows = node.op == "matmul" and node.attributes[0]
    return None if sums_over_rows else ROW_OPERATORS.get(node.op)


def _apply_rule(call: _Call, types: Sequence[TensorType]) -> list[Facts]:
    node = call.node
    if node.op in _MOVES:
        return _MOVES[node.op](call)
    if not any(facts.axes or facts.at(REAL) is UNBOUNDED for facts in call.facts):
        return _apply_unknown(call)
    if line := as_map(node, types):
        places = [node.inputs.index(value) for value in line.inputs]
        inputs = tuple(call.inputs[place] for place in places)
        return _apply_map(call._replace(node=line, inputs=inputs, facts=[call.facts[place] for place in places]))
    if operator := find_row_operator(node):
        return _apply_by_rows(call, operator)
    return _CONTRACTIONS.get(node.op, _apply_unknown)(call)


def _apply_unknown(call: _Call) -> list[Facts]:
    """Any operator gives the same outputs for the same inputs."""
    cells = [facts.without_axes().at(REAL) for facts in call.facts]
    return [Facts.everywhere(UNBOUNDED if UNBOUNDED in cells else KEPT)] * len(call.outputs)


def _embed(call: _Call) -> list[Facts]:
    (result,) = _apply_unknown(call)
    table, index = call.inputs
    if index.elements != call.tokens.positions:
        return [result]
    return [Facts.build([table.shape[1]], lambda padded: CHANGED if padded else KEPT)]


def _look_up_real_tokens(call: _Call) -> list[Facts]:
    """A gather of real tokens, such as each text's first, or its gradient."""
    is_gather = call.node.op == "take_rows"
    table = call.inputs[0] if is_gather else call.outputs[0]
    axis = table.elements // call.tokens.positions
    if is_gather and call.facts[0].axes == {axis}:
        return [Facts.everywhere(call.facts[0].at(REAL))]
    (result,) = _apply_unknown(call)
    if is_gather:
        return [result]
    return [Facts.build([axis], lambda padded: 0.0 if padded else result.at(REAL))]


# -- Scalar operations ------------------------------------------------------------------------------------------------


def _compute(opcode: Opcode, *cells: Cell) -> Cell:
    """Return the cell of a scalar operation's result. Raises `Unproven`."""
    numbers = [cell for cell in cells if not isinstance(cell, Unknown)]
    if len(numbers) == len(cells):
        return _compute_number(opcode, numbers)
    if opcode in SELECTS:
        condition, chosen, other = cells
        if not isinstance(condition, Unknown):
            return chosen if condition else other
        if len(numbers) == 2 and chosen == other:
            return chosen
    if opcode in COMPARISONS:
        return CHANGED if CHANGED in cells else KEPT
    if UNBOUNDED in cells:
        return combine(cells)
    if opcode is Opcode.MUL_F32 and 0 in numbers:
        return 0.0
    if opcode is Opcode.DIV_F32 and cells[1] is not CHANGED and cells[1] != 0:
        return 0.0 if cells[0] == 0 else combine(cells)
    if opcode is Opcode.ADD_F32 and any(map(is_huge, numbers)):
        return numbers[0]
    if CHANGED in cells and opcode not in STAYING_FINITE:
        raise Unproven
    return combine(cells)


def _compute_number(opcode: Opcode, numbers: Sequence[float]) -> float:
    """Compute as the chain does. Raises `Unproven` for NaN."""
    operation = opcode.operation
    operands = zip(numbers, operation.sources or (), strict=True)
    bits = operation.function(*(float_bits(x) if kind is Kind.F32 else int(x) % 2**32 for x, kind in operands))
    result = _read_float(bits) if operation.result is Kind.F32 else float(signed(bits))
    if math.isnan(result):
        raise Unproven
    return result


def _read_float(bits: int) -> float:
    return float(np.uint32(bits).view(np.float32))


def _sum_products(pairs: Iterable[tuple[Cell, Cell]]) -> Cell:
    """Return the cell of a sum of any number of each of these products."""
    products = [_compute(Opcode.MUL_F32, *pair) for pair in pairs]
    return 0.0 if all(product == 0 for product in products) else combine(products)


def _apply_map(call: _Call) -> list[Facts]:
    line = decode_line(call.node.attributes, call.inputs)
    shape = call.outputs[0].shape
    operands = [call.read(place, View.whole(kind.shape).expand(shape)) for place, kind in enumerate(call.inputs)]

    def cell_at(slot: int, padded: Padded) -> Cell:
        cells = [*(facts.at(padded) for facts in operands), *map(_read_float, line.constants)]
        for opcode, slots in line.steps:
            cells.append(_compute(opcode, *(cells[read] for read in slots)))
        return cells[slot]

    return [Facts.build(_join_axes(operands), partial(cell_at, slot)) for slot in line.outputs]


def _join_axes(operands: Iterable[Facts]) -> frozenset[int]:
    return frozenset().union(*(facts.axes for facts in operands))


# -- Operators on rows ------------------------------------------------------------------------------------------------


def _by_row(facts: Facts, width: int) -> Facts:
    """Return the facts of a tensor's rows of ``width`` elements, as those of a tensor with one element for each."""
    if any(axis % width for axis in facts.axes):
        return facts.without_axes()
    return facts.moved({axis: axis // width for axis in facts.axes})


def _widen(of_rows: Facts, width: int) -> Facts:
    """Undo `_by_row`."""
    return of_rows.moved({axis: axis * width for axis in of_rows.axes})


def _apply_by_rows(call: _Call, operator: RowOperator) -> list[Facts]:
    is_label = call.node.op == "nll_backward"
    rows = math.prod((call.outputs[0] if is_label else call.inputs[0]).shape[:-1])
    operands = [_by_row(call.facts[place], call.inputs[place].elements // rows) for place in operator.places]
    operands += [facts.without_axes() for place, facts in enumerate(call.facts) if place not in operator.places]

    def cell_at(padded: Padded) -> Cell:
        cells = [facts.at(padded) for facts in operands]
        result = combine(cells)
        if result is UNBOUNDED:
            return result
        first = cells[0]
        is_ignored = is_label and not isinstance(first, Unknown) and first < 0
        return 0.0 if is_ignored or (operator.is_linear and first == 0) else result

    of_rows = Facts.build(_join_axes(operands), cell_at)
    return [_widen(of_rows, kind.elements // rows) for kind in call.outputs]


def _has_rows_of_keys(call: _Call) -> bool:
    """Return whether the rows of a softmax or its gradient run over tokens. Their token axis then has stride 1."""
    length = call.tokens.length
    others = _join_axes(call.facts) - {1}
    return call.inputs[0].shape[-1] == length and all(axis % length == 0 for axis in others)


def _apply_softmax(call: _Call) -> list[Facts]:
    """Every row has a real key, so masked keys get a probability of exactly 0."""
    (scores,) = call.facts
    is_attention = _has_rows_of_keys(call) and call.node.attributes == (float_bits(1.0), 0)
    is_masking = scores.axes == {1} and scores.at(REAL) is KEPT and not isinstance(scores.at(scores.axes), Unknown)
    has_real_queries = is_attention and is_masking  # such as the first token alone, after `unread_rows`
    if CHANGED not in scores.cells.values() and not has_real_queries:
        return [*_apply_unknown(call)[:2], ALL_KEPT]  # the attention of another text, or a softmax over something else
    if not is_attention:
        raise Unproven

    def is_masked(padded: Padded) -> bool:
        score = scores.at(padded | {1})
        return not isinstance(score, Unknown) and is_huge(score) and score < 0

    def row_at(padded: Padded) -> Cell:
        keys = [padded - {1}] if is_masked(padded) else [padded - {1}, padded | {1}]
        cell = combine(map(scores.at, keys))
        if cell is UNBOUNDED:  # the real keys may be masked too
            raise Unproven
        return cell

    statistic = _by_row(Facts.build(scores.axes - {1}, row_at), call.tokens.length)
    probabilities = Facts.build(
        scores.axes, lambda padded: 0.0 if 1 in padded and is_masked(padded) else row_at(padded)
    )
    return [statistic, statistic, probabilities]


def _apply_softmax_backward(call: _Call) -> list[Facts]:
    if not _has_rows_of_keys(call):
        return _apply_unknown(call)
    gradient, probabilities = call.facts
    axes = _join_axes(call.facts)

    def dot_at(padded: Padded) -> Cell:
        return _sum_products((gradient.at(key), probabilities.at(key)) for key in (padded - {1}, padded | {1}))

    def cell_at(padded: Padded) -> Cell:
        centred = _compute(Opcode.SUB_F32, gradient.at(padded), dot_at(padded))
        return _sum_products([(centred, probabilities.at(padded))])

    return [_by_row(Facts.build(axes - {1}, dot_at), call.tokens.length), Facts.build(axes, cell_at)]


# -- Sums over tokens -------------------------------------------------------------------------------------------------


def _apply_transposed_matmul(call: _Call) -> list[Facts]:
    """The gradient of a weight: a sum over the rows of both operands."""
    if call.node.attributes[1]:
        return _apply_unknown(call)
    left, right = (_by_row(facts, kind.shape[1]) for facts, kind in zip(call.facts, call.inputs, strict=True))
    kinds = Facts.build(_join_axes([left, right]), lambda padded: _sum_products([(left.at(padded), right.at(padded))]))
    return [Facts.everywhere(combine(kinds.cells.values()))]


def _apply_batch_matmul(call: _Call) -> list[Facts]:
    attributes = call.node.attributes
    first, second, rows, columns, inner = attributes[:5]
    heads_inside = attributes[15]
    left = call.read(0, View(attributes[5], (first, second, rows, inner), attributes[6:10]))
    right = call.read(1, View(attributes[10], (first, second, inner, columns), attributes[11:15]))
    of_views = call._replace(facts=[left, right])
    if (first if heads_inside else first * second) % call.tokens.samples:
        return _apply_unknown(of_views)

    # The strides of each dimension that may be a token axis: in the left operand, the right one, and the result.
    length = call.tokens.length
    row_axis = {second * columns if heads_inside else columns: inner} if rows == length else {}
    column_axis = {1: 1} if columns == length else {}
    left_inner, right_inner = ({1}, {columns}) if inner == length else (set(), set())
    if left.axes - left_inner - {*row_axis.values()} or right.axes - right_inner - {*column_axis.values()}:
        return _apply_unknown(of_views)

    def cell_at(padded: Padded) -> Cell:
        in_left = frozenset(row_axis[axis] for axis in padded if axis in row_axis)
        in_right = frozenset(column_axis[axis] for axis in padded if axis in column_axis)
        real_terms = left.at(in_left), right.at(in_right)
        padded_terms = left.at(in_left | left_inner), right.at(in_right | right_inner)
        return _sum_products([real_terms, padded_terms])

    return [Facts.build([*row_axis, *column_axis], cell_at)]


# -- Moving elements --------------------------------------------------------------------------------------------------


def _apply_strided(call: _Call) -> list[Facts]:
    shape = call.outputs[0].shape
    offset, *rest = call.node.attributes
    return [call.read(0, View(offset, shape, tuple(rest[len(shape) :])))]


def _apply_broadcast(call: _Call) -> list[Facts]:
    return [call.read(0, View.whole(call.inputs[0].shape).expand(call.outputs[0].shape))]


def _apply_pad(call: _Call) -> list[Facts]:
    """The gradient of a slice, such as the first token's: zero at padding, if the slice holds real positions only."""
    (result,) = _apply_unknown(call)
    filler, *amounts = call.node.attributes
    shape = call.outputs[0].shape
    tokens = call.tokens
    for dimension, size in enumerate(shape):
        if (
            filler == 0
            and result == ALL_KEPT
            and size == tokens.length
            and math.prod(shape[:dimension]) == tokens.samples
        ):
            before, after, _ = amounts[3 * dimension : 3 * dimension + 3]
            if tokens.always_real.issuperset(range(before, size - after)):
                return [Facts.build([math.prod(shape[dimension + 1 :])], lambda padded: 0.0 if padded else KEPT)]
    return [result]


_Rule = Callable[[_Call], list[Facts]]
_MOVES: dict[str, _Rule] = {
    "reshape": lambda call: call.facts,
    "strided": _apply_strided,
    "broadcast_to": _apply_broadcast,
    "pad": _apply_pad,
}
_CONTRACTIONS: dict[str, _Rule] = {
    "softmax": _apply_softmax,
    "softmax_backward": _apply_softmax_backward,
    "matmul": _apply_transposed_matmul,
    "batch_matmul": _apply_batch_matmul,
}
