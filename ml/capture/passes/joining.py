"""Joining the programs of a step's shapes: they get the equal inputs, state and metrics that a plan requires.

Each is traced and rewritten as if its shape were the only one. Only then does it learn to slice the stored batch.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from solvent.ml.capture.graph.builder import Shape
from solvent.ml.exact.views import contiguous_strides
from solvent.ml.training.weights.start_weights import find_sources
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.program import Input, Named, Node, Program


def with_one_interface(programs: Sequence[Program], stored: Mapping[str, Shape]) -> tuple[Program, ...]:
    """Return the programs as they read batches whose fields have the ``stored`` shapes.

    They must have the same state. Only some may draw random numbers, and so have the key.
    """
    checked = [check_program(program) for program in programs]
    inputs = tuple(
        replace(source, shape=stored[source.name]) if source.kind == "batch" else source
        for source in max((program.inputs for program in programs), key=len)
    )
    sources = [set(find_sources(program).items()) for program in checked]
    passed_by_all = {name for name, _ in set.intersection(*sources)}
    metrics = _find_shared_metrics(checked)
    return tuple(_Rewriter(program, inputs).run(passed_by_all, metrics) for program in checked)


def _find_shared_metrics(programs: Sequence[CheckedProgram]) -> dict[str, Shape]:
    """Return the metrics that all programs have with one rank, each with its largest shape."""
    shapes = [{entry.name: program.values[entry.value].shape for entry in program.metrics} for program in programs]
    shared = {}
    for name in shapes[0]:
        found = [by_name[name] for by_name in shapes if name in by_name]
        if len(found) == len(programs) and len(set(map(len, found))) == 1:
            shared[name] = tuple(max(sizes) for sizes in zip(*found, strict=True))
    return shared


class _Rewriter:
    """Mutable: copies a program, with other inputs, node by node."""

    def __init__(self, checked: CheckedProgram, inputs: tuple[Input, ...]) -> None:
        self.checked = checked
        self.inputs = inputs
        self.nodes: list[Node] = []
        self.value_count = len(inputs)

    def run(self, passed_by_all: set[str], metric_shapes: Mapping[str, Shape]) -> Program:
        program = self.checked.program
        places = {(source.kind, source.name): place for place, source in enumerate(self.inputs)}
        numbers = [self._slice(places[source.kind, source.name], source.shape) for source in program.inputs]
        for index, node in enumerate(program.nodes):
            renumbered = replace(node, inputs=tuple(numbers[value] for value in node.inputs))
            numbers += self._append(renumbered, len(self.checked.outputs(index)))

        state = []
        for name, value, kind in self.checked.state:
            number = numbers[value]
            # Workers do not hash a tensor again that the first program leaves untouched, so all do that, or none.
            if number < len(self.inputs) and name not in passed_by_all:
                number = self._view(number, kind.shape, kind.shape)
            state.append(Named(name, number))
        metrics = []
        for entry in program.metrics:
            if entry.name in metric_shapes:
                shape = self.checked.values[entry.value].shape
                metrics.append(Named(entry.name, self._pad(numbers[entry.value], shape, metric_shapes[entry.name])))
        return Program(program.version, self.inputs, tuple(self.nodes), tuple(state), tuple(metrics))

    def _slice(self, place: int, shape: Shape) -> int:
        stored = self.inputs[place].shape
        return place if shape == stored else self._view(place, stored, shape)

    def _view(self, value: int, whole: Shape, shape: Shape) -> int:
        """Copy the first elements along each axis."""
        return self._append(Node("strided", (0, *shape, *contiguous_strides(whole)), (value,)))[0]

    def _pad(self, value: int, shape: Shape, wanted: Shape) -> int:
        """Append zeros to a report of each row. Their weight in `step_reports.ROW_WEIGHTS` is then 0 too."""
        if shape == wanted:
            return value
        amounts = [amount for size, wide in zip(shape, wanted, strict=True) for amount in (0, wide - size, 0)]
        return self._append(Node("pad", (0, *amounts), (value,)))[0]

    def _append(self, node: Node, output_count: int = 1) -> range:
        self.nodes.append(node)
        self.value_count += output_count
        return range(self.value_count - output_count, self.value_count)
