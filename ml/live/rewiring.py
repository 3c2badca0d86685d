"""Giving a program other inputs and names, without changing what it computes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from solvent.ml.capture.graph.builder import Shape, float_bits
from solvent.ml.exact.views import contiguous_strides
from solvent.ml.live.layout import Cut
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.program import Input, Named, Node, Program


def rename_state(program: Program, names: Mapping[str, str]) -> Program:
    """Return a program in which some tensors of the state have other names."""
    inputs = tuple(
        replace(source, name=names.get(source.name, source.name)) if source.kind == "state" else source
        for source in program.inputs
    )
    state = {names.get(entry.name, entry.name): entry.value for entry in program.state}
    return replace(program, inputs=inputs, state=_list_named(state))


def with_inputs(checked: CheckedProgram, inputs: Sequence[Input], cuts: Mapping[str, Cut]) -> Program:
    """Return a step program with more and larger ``inputs``. It leaves the further state unchanged.

    :param cuts: the program's own fields, by the name of the field of ``inputs`` in which they are stored.
    """
    program = checked.program
    places = {(source.kind, source.name): place for place, source in enumerate(inputs)}
    nodes: list[Node] = []

    def view(value: int, whole: Shape, shape: Shape) -> int:
        nodes.append(Node("strided", (0, *shape, *contiguous_strides(whole)), (value,)))
        return len(inputs) + len(nodes) - 1

    fields = {}
    for stored_name, cut in cuts.items():
        value = places["batch", stored_name]
        own_rows = (cut.rows, *cut.row_shape)
        if inputs[value].shape != own_rows:
            value = view(value, inputs[value].shape, own_rows)
        fields[cut.name] = view(value, (1, *cut.shape), (1, *cut.shape))
    numbers = [
        fields[source.name] if source.kind == "batch" else places[source.kind, source.name] for source in program.inputs
    ]
    first = len(inputs) + len(nodes)
    numbers += range(first, first + len(checked.values) - len(program.inputs))
    nodes += [replace(node, inputs=tuple(numbers[value] for value in node.inputs)) for node in program.nodes]
    state = {name: place for (kind, name), place in places.items() if kind == "state"}
    state |= {entry.name: numbers[entry.value] for entry in program.state}
    metrics = tuple(Named(entry.name, numbers[entry.value]) for entry in program.metrics)
    return Program(program.version, tuple(inputs), tuple(nodes), _list_named(state), metrics)


def with_constants(init: CheckedProgram, constants: Mapping[str, tuple[float, Shape]]) -> Program:
    """Return an init program that also makes these tensors, each of one number."""
    program = init.program
    nodes = [Node("fill", (float_bits(number), *shape), ()) for number, shape in constants.values()]
    state = {entry.name: entry.value for entry in program.state}
    state |= {name: value for value, name in enumerate(constants, len(init.values))}
    return replace(program, nodes=(*program.nodes, *nodes), state=_list_named(state))


def _list_named(values: Mapping[str, int]) -> tuple[Named, ...]:
    return tuple(Named(name, value) for name, value in sorted(values.items()))
