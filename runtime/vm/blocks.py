"""Blocked values: the matrices around a large softmax, which a schedule computes in blocks of rows and never stores.

These are attention's scores, masks, dropout and probabilities, the output layer's logits, and their gradients. A
*blocked* node is computed again for each *sink*: a node that reads a blocked value, and whose own outputs are stored.
The program and its bits stay the same. Rows are independent, and a sum over rows is defined in blocks of 256 that are
added in order.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from solvent.runtime.commitments import element_count
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.instructions import BLOCK

Shape = tuple[int, ...]

SOFTMAXES = frozenset(("softmax", "softmax_backward", "log_softmax", "log_softmax_backward"))
ROW_OPERATORS = SOFTMAXES | {"nll", "row_sum", "row_max"}
"""Operators that compute each row of their first input independently."""
ELEMENTWISE = frozenset((
    "add", "sub", "mul", "div", "maximum", "minimum", "equal", "less", "less_equal", "relu_backward", "neg", "abs",
    "sqrt", "exp", "log", "relu", "select", "map", "cast",
))  # fmt: skip
MATMULS = frozenset(("matmul", "batch_matmul"))
BY_ROWS = ROW_OPERATORS | ELEMENTWISE | {"reshape", "nll_backward", "uniform"}
VISITS_PER_SOFTMAX = 24
"""The sinks of a program may need this many nodes for each softmax in it. Masked attention needs 17."""


class Matmul(NamedTuple):
    """A matmul in the terms of ``batch_matmul``."""

    sizes: Shape
    """(B1, B2, M, N, K)."""
    views: tuple[Shape, Shape]
    """Each operand's offset and four strides."""
    joins_heads: bool
    """The last attribute of ``batch_matmul``: whether the result has its heads joined."""


def describe_matmul(checked: CheckedProgram, node: int) -> Matmul:
    """Return the sizes and views of a ``matmul`` or ``batch_matmul`` node."""
    record = checked.program.nodes[node]
    attributes = record.attributes
    if record.op == "batch_matmul":
        return Matmul(attributes[:5], (attributes[5:10], attributes[10:15]), bool(attributes[15]))
    rows, columns = checked.values[checked.node_starts[node]].shape
    inner = checked.values[record.inputs[0]].shape[0 if attributes[0] else 1]
    left = (1, rows) if attributes[0] else (inner, 1)
    right = (1, inner) if attributes[1] else (columns, 1)
    return Matmul((1, 1, rows, columns, inner), ((0, 0, 0, *left), (0, 0, 0, *right)), False)


def get_rows_shape(checked: CheckedProgram, node: int) -> Shape:
    """Return the shape whose rows a node computes one by one: that of its first input or of its output."""
    record = checked.program.nodes[node]
    return checked.values[record.inputs[0] if record.op in ROW_OPERATORS else checked.node_starts[node]].shape


def sums_rows(checked: CheckedProgram, node: int, position: int) -> bool:
    """Return whether a sink sums over the rows of its blocked operand at ``position``."""
    op = checked.program.nodes[node].op
    return not _reads_left_rows(checked, node, position) if op in MATMULS else op == "col_sum"


def count_visits(checked: CheckedProgram) -> int:
    """Return the most nodes that all sinks together may need, which bounds the time to find them."""
    return VISITS_PER_SOFTMAX * [node.op in SOFTMAXES for node in checked.program.nodes].count(True)


def find_blocked(checked: CheckedProgram, block_elements: int) -> set[int]:
    """Return the values that are computed in blocks: all outputs of the blocked nodes."""
    nodes = checked.program.nodes
    seeds = [
        index
        for index, node in enumerate(nodes)
        if node.op in SOFTMAXES and _is_large(checked.values[node.inputs[0]].shape, block_elements)
    ]
    if not seeds:
        return set()
    readers: list[list[int]] = [[] for _ in checked.values]
    for index, record in enumerate(nodes):
        for value in record.inputs:
            readers[value].append(index)
    region = _spread(checked, seeds, readers)
    leaving = {entry.value for entry in (*checked.program.state, *checked.program.metrics)}
    blocked: set[int] = set()
    for node in sorted(region):
        outputs = checked.outputs(node)
        rows = get_rows_shape(checked, node)[:-1]
        read = [value for value in outputs if readers[value]]
        if not read or not leaving.isdisjoint(outputs):
            continue
        if nodes[node].op in MATMULS and not blocked.isdisjoint(nodes[node].inputs):
            continue
        if all(checked.values[value].shape[:-1] == rows for value in read) and all(
            _takes_blocks(checked, reader, value, region) for value in read for reader in readers[value]
        ):
            blocked.update(outputs)
    return blocked


def _is_large(shape: Shape, block_elements: int) -> bool:
    """Return whether a softmax is worth blocking. Smaller matrices would make many tiny blocks."""
    is_matrix = len(shape) >= 2 and shape[-2] >= BLOCK and shape[-2] * shape[-1] >= min(BLOCK * BLOCK, block_elements)
    return is_matrix and element_count(shape) > block_elements


def _spread(checked: CheckedProgram, seeds: Sequence[int], readers: Sequence[Sequence[int]]) -> set[int]:
    """Return the nodes that share their rows with the seeds: up to the matmuls that make them, and down to those that
    read them."""
    nodes = checked.program.nodes
    region = set(seeds)
    pending = list(seeds)
    most = count_visits(checked)
    while pending and len(region) <= most:
        node = pending.pop()
        shape = get_rows_shape(checked, node)
        near = []
        if nodes[node].op not in MATMULS:
            near = [checked.producer(v)[0] for v in nodes[node].inputs if checked.values[v].shape[-2:] == shape[-2:]]
        near += [one for value in checked.outputs(node) for one in readers[value] if nodes[one].op in BY_ROWS]
        for other in near:
            if other >= 0 and other not in region and len(region) <= most and _makes_rows(checked, other, shape[-2]):
                region.add(other)
                pending.append(other)
    return region


def _makes_rows(checked: CheckedProgram, node: int, rows: int) -> bool:
    """Return whether a node can compute a block of matrices with that many rows."""
    record = checked.program.nodes[node]
    if record.op not in BY_ROWS and (record.op not in MATMULS or describe_matmul(checked, node).joins_heads):
        return False
    shape = get_rows_shape(checked, node)
    is_regrouped = record.op == "reshape" and checked.values[record.inputs[0]].shape[-2:] != shape[-2:]
    return shape[-2:-1] == (rows,) and not is_regrouped


def _takes_blocks(checked: CheckedProgram, node: int, value: int, region: set[int]) -> bool:
    """Return whether a node can read a value block by block."""
    record = checked.program.nodes[node]
    shape = checked.values[value].shape
    if record.op in MATMULS:
        position = record.inputs.index(value)
        if record.inputs[0] == record.inputs[1] or (position and checked.producer(record.inputs[0])[0] in region):
            return False
        return _reads_left_rows(checked, node, position) or _reads_inner_rows(checked, node, position)
    if record.op not in BY_ROWS:
        return record.op == "col_sum"
    if not _makes_rows(checked, node, shape[-2]):
        return False
    return record.op not in ELEMENTWISE or _repeats_in_runs(shape[:-2], get_rows_shape(checked, node)[:-2])


def _repeats_in_runs(own: Shape, wide: Shape) -> bool:
    """Return whether broadcasting uses each matrix for consecutive ones, as a mask for all heads of a sample."""
    padded = (1,) * (len(wide) - len(own)) + own
    while padded and padded[-1] == 1:
        padded = padded[:-1]
    return padded == wide[: len(padded)]


def _reads_left_rows(checked: CheckedProgram, node: int, position: int) -> bool:
    """Return whether the rows of a matmul's operand become the rows of its result."""
    matmul = describe_matmul(checked, node)
    _, _, rows, _, inner = matmul.sizes
    return position == 0 and _is_whole(checked, node, 0, matmul, (rows, inner), matmul.views[0][3:])


def _reads_inner_rows(checked: CheckedProgram, node: int, position: int) -> bool:
    """Return whether a matmul sums over the rows of its operand."""
    matmul = describe_matmul(checked, node)
    _, _, rows, columns, inner = matmul.sizes
    if position:
        return _is_whole(checked, node, 1, matmul, (inner, columns), matmul.views[1][3:])
    return _is_whole(checked, node, 0, matmul, (inner, rows), matmul.views[0][3:][::-1])


def _is_whole(checked: CheckedProgram, node: int, position: int, matmul: Matmul, matrix: Shape, steps: Shape) -> bool:
    """Return whether a matmul reads all of an operand in order, as matrices of that shape with those strides."""
    kind = checked.values[checked.program.nodes[node].inputs[position]]
    size = matrix[0] * matrix[1]
    first, second = matmul.sizes[:2]
    offset, outer, batch = matmul.views[position][:3]
    in_order = offset == 0 and (first == 1 or outer == second * size) and (second == 1 or batch == size)
    return in_order and steps == (matrix[1], 1) and kind.shape[-2:] == matrix and kind.elements == first * second * size
