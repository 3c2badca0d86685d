"""Warm start: an init program that inherits weights from another task's model, and draws the rest.

It reads the other task's whole final state, and outputs the new training's initial state. So the initial weights of a
fine-tuned model can be replayed and disputed like any others.
"""

from __future__ import annotations

from collections.abc import Collection

from solvent.formats.half_precision import find_halves, join_name
from solvent.ml.training.proof import state_layout
from solvent.ml.training.tensors import Layout
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.program import Input, Named, Node, Program


def find_common(init: CheckedProgram, before: Layout, names: Collection[str]) -> frozenset[str]:
    """Return those of the tensors ``names`` that another state has with the same name, dtype and shape.

    A half-precision tensor there also matches a float32 one here.
    """
    made = state_layout(init)
    halves = find_halves(before).items()
    there = {**before, **{name: ("f32", before[join_name(name, suffix)][1][:-1]) for name, suffix in halves}}
    return frozenset(name for name in names if there.get(name) == made[name])


def inherit(init: CheckedProgram, before: Layout, taken: Collection[str]) -> Program:
    """Build an init program that inherits the tensors ``taken`` from a state with the layout ``before``.

    It makes the others as ``init`` does; they must not be uploaded weights. Unused nodes are dropped.
    """
    program = init.program
    own = [value for value, source in enumerate(program.inputs) if source.kind != "state"]
    state = tuple(Input("state", name, dtype, tuple(shape)) for name, (dtype, shape) in sorted(before.items()))
    read = {source.name: len(own) + place for place, source in enumerate(state)}
    numbers = {value: place for place, value in enumerate(own)}
    following = len(own) + len(state)
    nodes = list[Node]()
    for name, suffix in find_halves(before).items():
        if name in taken:
            nodes.append(Node(f"widen_{suffix}", (), (read[join_name(name, suffix)],)))
            read[name] = following
            following = following + 1
    ends = (*init.node_starts[1:], len(init.values))
    needed = _needed_nodes(init, {entry.value for entry in program.state if entry.name not in taken}, ends)
    for index in needed:
        nodes.append(
            replace(program.nodes[index], inputs=tuple(numbers[operand] for operand in program.nodes[index].inputs))
        )
        for value in range(init.node_starts[index], ends[index]):
            numbers[value] = following
            following = following + 1
    left = (
        Named(entry.name, read[entry.name] if entry.name in taken else numbers[entry.value]) for entry in program.state
    )
    inputs = (*(program.inputs[value] for value in own), *state)
    return replace(program, inputs=inputs, nodes=tuple(nodes), state=tuple(left), metrics=())


def _needed_nodes(init: CheckedProgram, wanted: set[int], ends: tuple[int, ...]) -> list[int]:
    """Return the nodes behind some values, in program order."""
    needed = []
    for index in reversed(range(len(init.program.nodes))):
        if not wanted.isdisjoint(range(init.node_starts[index], ends[index])):
            wanted |= set(init.program.nodes[index].inputs)
            needed.append(index)
    return needed[::-1]
