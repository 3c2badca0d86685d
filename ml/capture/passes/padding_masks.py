"""The facts about the values that a program computes from its batch alone, such as masks and labels.

They are measured: that part of the program runs on every batch that the program will read.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

import numpy as np

from solvent.ml.capture.graph.fusion import Draft
from solvent.ml.capture.passes.padding_facts import KEPT, Cell, Facts, Padded, Tokens, Unproven, combine, list_kinds
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.views import contiguous_strides
from solvent.ml.training.job import standalone_job
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.program import Named, Node, Program
from solvent.runtime.vm.types import TensorType

Batch = Mapping[str, np.ndarray]
LARGEST_EXACT = 2**24
"""Integers up to this size are exact in float32."""


class Lookup(NamedTuple):
    """A value that indexes a table, and the number of the table's rows."""

    indices: int
    rows: int


class Measured(NamedTuple):
    """What holds in all batches for one attention mask."""

    tokens: Tokens
    capacity: int
    """The most real tokens of a batch."""
    facts: dict[int, Facts]
    """Of the values without weights that the rest of the program reads."""
    small: frozenset[int]
    """Those of them whose elements are at most `LARGEST_EXACT`."""
    real_lookups: frozenset[Lookup]
    """The lookups that reach only real tokens, if their table is split evenly among the positions."""


def list_outputs(checked: CheckedProgram) -> list[range]:
    """Return the numbers of each node's outputs."""
    ends = (*checked.node_starts[1:], len(checked.values))
    return [range(start, end) for start, end in zip(checked.node_starts, ends, strict=True)]


def find_weightless(checked: CheckedProgram) -> set[int]:
    """Return the values that depend on nothing but the batch."""
    values = {value for value, source in enumerate(checked.program.inputs) if source.kind == "batch"}
    for node, outputs in zip(checked.program.nodes, list_outputs(checked), strict=True):
        if values.issuperset(node.inputs):
            values.update(outputs)
    return values


def find_lookup(checked: CheckedProgram, node: Node) -> Lookup | None:
    """Return the rows that a node reads or adds to, if it does so by an index."""
    if node.op == "take_rows":
        return Lookup(node.inputs[1], checked.values[node.inputs[0]].shape[0])
    if node.op == "scatter_rows":
        return Lookup(node.inputs[1], node.attributes[0])
    return None


def measure_batches(checked: CheckedProgram, mask: str, batches: Iterable[Batch]) -> Measured:
    """Measure the facts at the positions that the field ``mask`` marks with 0. Raises `Unproven`."""
    ranges: dict[int, dict[Padded, tuple[float, float]]] = {}
    counts = []
    always_real: np.ndarray | bool = True
    real_lookups = {lookup for node in checked.program.nodes if (lookup := find_lookup(checked, node))}
    for batch, tensors in _run_weightless(checked, batches):
        is_real = batch[mask].reshape(-1, batch[mask].shape[-1]) != 0
        if is_real.all():  # no position can be left out
            raise Unproven
        if not is_real.any(axis=1).all():  # attention would have nothing but padding to choose from
            raise Unproven
        counts.append(int(is_real.sum()))
        always_real &= is_real.all(axis=0)
        real_lookups = {
            lookup
            for lookup in real_lookups
            if lookup.indices in tensors and _reaches_only_real(tensors[lookup.indices], lookup.rows, is_real)
        }
        for value, tensor in tensors.items():
            known = ranges.setdefault(value, {})
            for padded, elements in _split_by_kind(tensor, checked.values[value], is_real):
                low, high = float(elements.min()), float(elements.max())
                if np.isnan(low):
                    raise Unproven
                least, most = known.get(padded, (low, high))
                known[padded] = min(low, least), max(high, most)

    samples, length = is_real.shape
    tokens = Tokens(samples, length, frozenset(np.flatnonzero(always_real).tolist()))
    facts = {value: _summarize(known) for value, known in ranges.items()}
    small = frozenset(value for value, known in ranges.items() if np.abs([*known.values()]).max() <= LARGEST_EXACT)
    return Measured(tokens, max(counts), facts, small, frozenset(real_lookups))


def _reaches_only_real(indices: np.ndarray, rows: int, is_real: np.ndarray) -> bool:
    rows_per_token, remainder = divmod(rows, is_real.size)
    if remainder or indices.min() < 0 or indices.max() >= rows:
        return False
    return bool(is_real.reshape(-1)[indices // rows_per_token].all())


def _run_weightless(checked: CheckedProgram, batches: Iterable[Batch]) -> Iterator[tuple[Batch, dict[int, np.ndarray]]]:
    """Yield each batch with the values without weights that other nodes read."""
    program = checked.program
    weightless = find_weightless(checked)
    readers = (node for node in program.nodes if not weightless.issuperset(node.inputs))
    wanted = weightless.intersection(value for node in readers for value in node.inputs)
    fields = {value: program.inputs[value].name for value in wanted if value < len(program.inputs)}
    computed = sorted(wanted - fields.keys())

    draft = Draft(len(program.inputs), program.nodes, checked.values, checked.node_starts)
    draft.keep_only(set(computed))
    nodes, number = draft.renumbered(set(range(len(program.inputs))))
    inputs = tuple(source for value, source in enumerate(program.inputs) if value in number)
    metrics = tuple(Named(f"{value:06}", number[value]) for value in computed)
    if not metrics:
        raise Unproven  # no attention mask is made of the field
    subprogram = check_program(Program(program.version, inputs, tuple(nodes), (), metrics))

    executor = Executor(subprogram)
    job = standalone_job(subprogram)
    for batch in batches:
        results = executor.run_step({}, job, 0, {source.name: batch[source.name] for source in inputs}, ()).metrics
        tensors = {int(name): tensor for name, tensor in results.items()}
        yield batch, tensors | {value: batch[name] for value, name in fields.items()}


def _split_by_kind(tensor: np.ndarray, kind: TensorType, is_real: np.ndarray) -> Iterator[tuple[Padded, np.ndarray]]:
    """Yield the elements of each kind that has any. Every dimension of the right size is tried as a token axis."""
    samples, length = is_real.shape
    is_real_along = {}
    for size, stride in zip(kind.shape, contiguous_strides(kind.shape), strict=True):
        between, remainder = divmod(kind.elements, is_real.size * stride)
        if size in (length, is_real.size) and not remainder:
            spread = np.broadcast_to(is_real[:, None, :, None], (samples, between, length, stride))
            is_real_along[stride] = spread.reshape(-1)

    for padded in list_kinds(frozenset(is_real_along)):
        is_chosen = np.ones(kind.elements, bool)
        for axis, is_real_here in is_real_along.items():
            is_chosen &= ~is_real_here if axis in padded else is_real_here
        if is_chosen.any():
            yield padded, tensor.reshape(-1)[is_chosen]


def _summarize(ranges: Mapping[Padded, tuple[float, float]]) -> Facts:
    """Return the facts of a tensor, given the least and the largest element of each kind."""

    def cell_at(padded: Padded) -> Cell:
        if padded not in ranges:
            return KEPT
        least, most = ranges[padded]
        if least == most:
            return least
        return combine([least, most])

    return Facts.build(frozenset().union(*ranges), cell_at)
